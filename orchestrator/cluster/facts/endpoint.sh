# Check that the cluster's endpoint, usually a load balancer, keeps serving reads. Print only the first failure.
# $1 how long to keep checking, in seconds
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/ask_api.sh
set -u
# own_api.sh sets `api_config` to a kubeconfig, and `api_url` to the host's own API server, which api.sh checks.
endpoint=$(kubeconfig_value "$api_config" server)
if [ "$endpoint" = "$api_url" ] || only_etcd; then exit 0; fi
read_it() { cluster_api --request-timeout=10s get --raw '/api/v1/namespaces?limit=1' 2>&1; }
began=$(date +%s)
while :; do
  output=$(read_it) || { heading broken "$endpoint"; echo "$output" | tail -n 1 | body; exit 0; }
  keep_checking "$1" "$began" || break
done
