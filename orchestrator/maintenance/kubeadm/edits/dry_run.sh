# Have the API server apply its defaults and policies to the objects on standard input, without storing them.
# Parameters: arguments...
. ./cluster/facts/frame.sh
. ./cluster/facts/layout.sh
set -u
# The object goes to standard output through descriptor 3, while kubectl's errors are captured.
exec 3>&1
errors=$({
  kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=20s "$@" --dry-run=server -o json \
    -f - | { heading object; body; } >&3
} 2>&1)
heading errors; printf '%s\n' "$errors" | body
