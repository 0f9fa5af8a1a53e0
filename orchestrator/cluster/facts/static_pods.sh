# Print the hashes of the static pods according to the kubelet (`wanted`), the API (`mirror`) and each process (`pod`).
# $1 the node's name
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/ask_api.sh
. ./cluster/facts/processes.sh
set -u
heading wanted
api get --raw "/api/v1/nodes/$1/proxy/pods" | grep -o '"kubernetes.io/config.hash":"[^"]*"' | cut -d '"' -f 4 | body
heading mirror
api get --raw "/api/v1/namespaces/kube-system/pods?fieldSelector=spec.nodeName%3D$1" \
  | grep -o '"kubernetes.io/config.mirror":"[^"]*"' | cut -d '"' -f 4 | body
for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
  for pid in $(pids_of "$name" | tail -n 1); do
    heading pod "$name"; sed -n 's/.*pod\([0-9a-f_-]\{32,36\}\).*/\1/p' "/proc/$pid/cgroup" | sed 1q | tr _ - | body
  done
done
