# $1 the URL of an API server
# Write it into kube-proxy's kubeconfig, and restart kube-proxy, which reads that only at its start.
# Parameters: server
. ./cluster/facts/layout.sh
set -eu
api() { kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=20s -n kube-system "$@"; }
configmap=$(api get configmap kube-proxy -o json)
printf '%s\n' "$configmap" | sed "s#server: https://[][A-Za-z0-9.:-]*#server: $1#g" | api replace -f -
api rollout restart daemonset kube-proxy
