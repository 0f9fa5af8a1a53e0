# Print those of the objects that exist, with the managers of their fields; nothing if they cannot be read.
# Parameters: namespace objects...
. ./cluster/facts/frame.sh
. ./cluster/facts/layout.sh
set -u
namespace=$1; shift
if objects=$(kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=20s -n "$namespace" get "$@" \
  --ignore-not-found --show-managed-fields -o json 2> /dev/null); then
  heading objects; printf '%s\n' "$objects" | body
fi
