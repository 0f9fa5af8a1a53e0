# Prints the API server in kube-proxy's kubeconfig; nothing if there is no such ConfigMap.
. ./cluster/facts/frame.sh
. ./cluster/facts/layout.sh
set -u
if kubeconfig=$(kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=20s -n kube-system \
  get configmap kube-proxy --ignore-not-found -o 'jsonpath={.data.kubeconfig\.conf}' 2> /dev/null)
then
  heading server; printf '%s\n' "$kubeconfig" |
    kubectl config view --kubeconfig=/dev/stdin -o 'jsonpath={.clusters[0].cluster.server}' | body
fi
