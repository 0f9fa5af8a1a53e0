# An API server that rejects an expired admin.conf is still serving.
. ./cluster/facts/ask_api.sh
said=$(api get --raw /readyz) && head serves
case $said in *"must be logged in"*) head serves ;; esac
