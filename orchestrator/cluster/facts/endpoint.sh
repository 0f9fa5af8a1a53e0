# $1 how long to keep checking, in seconds
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/ask_api.sh
set -u
there=$(kubeconfig_value "$api_config" server)
if [ "$there" = "$api_url" ] || only_etcd; then exit 0; fi
read_it() { cluster_api --request-timeout=3s get --raw '/api/v1/namespaces?limit=1' 2>&1; }
end=$(($(date +%s) + $1))
while :; do
  said=$(read_it) || { heading broken "$there"; echo "$said" | tail -n 1 | body; exit 0; }
  [ "$(date +%s)" -lt "$end" ] || break
  sleep 0.5
done
