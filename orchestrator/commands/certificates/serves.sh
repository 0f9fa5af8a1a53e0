# Print the heading `serves` if the host's API server is ready.
# An API server that rejects an expired admin.conf is still serving.
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/ask_api.sh
set -u
output=$(api get --raw /readyz) && heading serves
case $output in *"must be logged in"*) heading serves ;; esac
