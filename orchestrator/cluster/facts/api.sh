# Check that this host's own API server stays ready and serves reads. Print its version, or the first failure.
# $1 how long to keep checking, in seconds
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/ask_api.sh
. ./cluster/facts/pod_logs.sh
set -u
if only_etcd; then heading none; exit 0; fi
began=$(date +%s)
while :; do
  output=$(api get --raw /readyz) || {
    heading broken readyz; echo "$output" | tail -n 1 | body
    ask failing failing_checks "$output"
    crash_logs etcd kube-apiserver
    # If the informers do not sync, the log may list the objects that the API server cannot read.
    case $output in *informer-sync*) ask server-log log_tail kube-apiserver ;; esac
    exit 0
  }
  output=$(api get --raw '/api/v1/namespaces?limit=1') || { heading broken read; echo "$output" | tail -n 1 | body; exit 0; }
  keep_checking "$1" "$began" || break
done
heading version; api get --raw /version | body
