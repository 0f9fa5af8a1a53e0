# Let the components in `names` start again, without waiting for them.
# Variables:
#   pods           the kubelet's manifest directory
#   aside          where the plan keeps manifests that must not run
# The sourced functions also read the variables that are set below. `units` has NAME=UNIT for each service.
# `static_among NAME…` is true if one of these components is a static pod.
# Parameters: plan data target units names...
. ./maintenance/kubeadm/components/etcd_data.sh
set -eu; umask 077
plan=$1 units=$4
shift 4
aside=$(aside_path "$plan")
for name in "$@"; do
  if ! static_among "$name"; then release "$name"
  elif [ -f "$aside/$name.yaml" ]; then mv -- "$aside/$name.yaml" "$pods/$name.yaml"; fi
done
! static_among "$@" || start_kubelet
rmdir -- "$aside" 2> /dev/null || true
