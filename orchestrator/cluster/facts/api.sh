# $1 how long to keep checking, in seconds
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/ask_api.sh
. ./cluster/facts/pod_logs.sh
set -u
if only_etcd; then heading none; exit 0; fi
end=$(($(date +%s) + $1))
while :; do
  said=$(api get --raw /readyz) || {
    heading broken readyz; echo "$said" | tail -n 1 | body
    ask failing failing_checks "$said"
    crash_logs etcd kube-apiserver
    case $said in *informer-sync*) ask server-log log_tail kube-apiserver ;; esac
    exit 0
  }
  said=$(api get --raw '/api/v1/namespaces?limit=1') || { heading broken read; echo "$said" | tail -n 1 | body; exit 0; }
  [ "$(date +%s)" -lt "$end" ] || break
  sleep 0.5
done
heading version; api get --raw /version | body
