# Run `kubectl VERB` for the objects on standard input.
# Parameters: verb
. ./cluster/facts/layout.sh
set -u
kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=20s "$1" -f -
