# $1 how long to keep checking, in seconds
. ./cluster/facts/ask_api.sh; . ./cluster/facts/pod_logs.sh
if only_etcd; then head none; exit 0; fi
end=$(($(date +%s) + $1))
while :; do
  said=$(api get --raw /readyz) || {
    head broken readyz; echo "$said" | tail -n 1 | body
    ask failing failing_checks "$said"
    crash_logs etcd kube-apiserver
    case $said in *informer-sync*) ask server-log log_tail kube-apiserver ;; esac
    exit 0
  }
  said=$(api get --raw '/api/v1/namespaces?limit=1') || { head broken read; echo "$said" | tail -n 1 | body; exit 0; }
  [ "$(date +%s)" -lt "$end" ] || break
  sleep 0.5
done
head version; api get --raw /version | body
