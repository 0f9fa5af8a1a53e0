# An API server that refuses an admin.conf that has ended serves all the same.
. ./cluster/facts/ask_api.sh
said=$(api get --raw /readyz) && head serves
case $said in *"must be logged in"*) head serves ;; esac
