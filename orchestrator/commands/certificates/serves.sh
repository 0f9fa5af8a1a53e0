# An API server that rejects an expired admin.conf is still serving.
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/ask_api.sh
set -u
said=$(api get --raw /readyz) && heading serves
case $said in *"must be logged in"*) heading serves ;; esac
