# Print those of the objects that exist, with the managers of their fields; nothing if they cannot be read.
# Parameters: namespace objects...
. ./cluster/facts/frame.sh
. ./cluster/facts/layout.sh
set -u
namespace=$1; shift
get() {
  kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=20s -n "$namespace" get "$@" --ignore-not-found \
    -o json 2> /dev/null
}
# Source: `kubectl get --help` of 1.20 and 1.21: the older one lacks the flag, because it always shows the managers.
if objects=$(get "$@" --show-managed-fields) ||
  { kubectl version --client 2> /dev/null | grep -q '"v1\.20\.' && objects=$(get "$@"); }; then
  heading objects; printf '%s\n' "$objects" | body
fi
