# $1 the installed version; $2 the directory of patches, if any
# A server-side dry run shows what the objects would become, or why they would be rejected.
. ./cluster/facts/frame.sh
. ./cluster/facts/kubeadm_settings.sh
set -u
make_settings_directory
settings "$1" "${2:-}" 2> /dev/null || exit 0
document() {
  awk -v kind="kind: $1" 'function done() { if (on) printf "%s", text; text = ""; on = 0 }
    /^---/ { done(); sub(/^---/, ""); if ($0 == "") next }
    $0 == kind { on = 1 } { text = text $0 "\n" } END { done() }'
}
for each in coredns/Deployment kube-proxy/DaemonSet; do
  name=${each%/*} kind=${each#*/}
  api get "$kind" "$name" -o json > "$dir/now" 2> "$dir/why" || {
    ! grep -q NotFound "$dir/why" || heading absent "$name"
    continue
  }
  kubeadm init phase addon "$name" --print-manifest --config "$dir/configuration.yaml" 2> /dev/null |
    document "$kind" > "$dir/new.yaml"
  [ -s "$dir/new.yaml" ] || continue
  heading now "$name"; body < "$dir/now"
  # Warnings of the API server go to stderr, too.
  api replace --dry-run=server -o json -f "$dir/new.yaml" > "$dir/new" 2> "$dir/why" || cp "$dir/why" "$dir/new"
  heading new "$name"; body < "$dir/new"
done
# Source: kubeadm 1.37, `phases/upgrade/health.go`, `createJob`. The Job controller creates the pod.
image=$(kubeadm config images list --config "$dir/configuration.yaml" 2> /dev/null | grep /pause:)
pod='"spec": {"restartPolicy": "Never", "securityContext": {"runAsUser": 999, "runAsGroup": 999, "runAsNonRoot": true},
  "tolerations": [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}],
  "containers": [{"name": "upgrade-health-check", "image": "'$image'", "args": ["-v"]}]}'
name='"metadata": {"name": "upgrade-health-check-0", "namespace": "kube-system"}'
# shellcheck disable=SC2069  # only the errors are wanted
try() { api create --dry-run=server -f - "$@" 2>&1 > /dev/null || true; }
heading job
{
  echo '{"apiVersion": "batch/v1", "kind": "Job", '"$name"', "spec": {"backoffLimit": 0, "template": {'"$pod"'}}}' | try
  echo '{"apiVersion": "v1", "kind": "Pod", '"$name, $pod"'}' | try --as=system:serviceaccount:kube-system:job-controller
} | grep -v '^Warning:' | body
