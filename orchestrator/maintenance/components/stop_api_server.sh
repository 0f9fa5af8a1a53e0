# An API server waits for watches, which never end: requests in flight get 2 s. A kubelet would start it again.
# Source: Kubernetes' service level objectives: requests for single objects take at most 1 s.
. ./cluster/facts/processes.sh
stop_api_server() {
  systemctl stop kubelet
  for process in $(pids_of kube-apiserver); do
    kill "$process"
    timeout 2 tail -s 0.1 --pid="$process" -f /dev/null || kill -9 "$process"
  done
  true
}
