# Have the API server apply its defaults and policies to the objects on standard input, without storing them.
# Parameters: arguments...
. ./cluster/facts/frame.sh
. ./cluster/facts/layout.sh
set -u
# Like kubeadm, leave the validation to the server. Source: a run of kubectl 1.24, which itself rejects a RoleBinding
# without a field that the server would fill in.
# The object goes to standard output through descriptor 3, while kubectl's errors are captured.
exec 3>&1
errors=$({
  kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=20s "$@" --dry-run=server -o json \
    --validate=false -f - | { heading object; body; } >&3
} 2>&1)
heading errors; printf '%s\n' "$errors" | body
