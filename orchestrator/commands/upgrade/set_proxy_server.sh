# $1 the URL of an API server
# Write it into kube-proxy's kubeconfig, and restart kube-proxy, which reads that only at its start.
# Parameters: server
. ./cluster/facts/layout.sh
. ./cluster/facts/temp_dir.sh
set -eu
api() { kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=20s -n kube-system "$@"; }
# Sets `dir`.
make_temp_dir
file=$dir/kubeconfig.conf
api get configmap kube-proxy -o 'jsonpath={.data.kubeconfig\.conf}' > "$file"
cluster=$(kubectl config view --kubeconfig="$file" -o 'jsonpath={.clusters[0].name}')
kubectl config set-cluster --kubeconfig="$file" --server="$1" -- "$cluster"
data=$(kubectl create --dry-run=client configmap kube-proxy --kubeconfig=/dev/null --from-file="$file" -o 'jsonpath={.data}')
api patch configmap kube-proxy --type=merge -p "{\"data\": $data}"
api rollout restart daemonset kube-proxy
