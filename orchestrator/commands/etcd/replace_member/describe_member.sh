# Variables:
#   pods           the kubelet's manifest directory
#   aside          where the plan keeps manifests that must not run
#   join           the path prefix of the drop-in and its files
# The sourced functions also read the variables that are set below. `units` has NAME=UNIT for each service.
# `static_among NAME…` is true if one of these components is a static pod.
. ./maintenance/kubeadm/components/static_pod_state.sh
. ./commands/etcd/replace_member/join_files.sh
set -u
# A control plane node may have no etcd member.
plan=$1 data=${2:-/nonexistent} target=${3:-} units=${4:-}
aside=$(aside_path "$plan")
describe_static_pods
find_join_files
if ! static_among etcd; then
  [ ! -f "$join.members" ] || ask joins cat "$join.members"
fi
[ ! -d "$data" ] || heading there
for file in "$pods/etcd.yaml" "$aside/etcd.yaml"; do
  # shellcheck disable=SC2046  # mode and owner are two words
  if [ -f "$file" ]; then heading etcd "$file" $(stat -c '%a %U:%G' "$file"); body < "$file"; fi
done
{
  for flag in cert-file key-file trusted-ca-file peer-cert-file peer-key-file peer-trusted-ca-file; do
    manifest_value etcd "--$flag"
  done
  for flag in etcd-cafile etcd-certfile etcd-keyfile; do manifest_value kube-apiserver "--$flag"; done
} | while read -r file; do
  [ -s "$file" ] || heading lacks "$file"
done
heading whole
