# $1 … names of components
# Parameters: plan data target units names...
. ./maintenance/components/etcd_data.sh
set -eu; umask 077
find_etcd_places "$@"; shift 4
for name in "$@"; do
  if ! static_among "$name"; then release "$name"
  elif [ -f "$aside/$name.yaml" ]; then mv -- "$aside/$name.yaml" "$pods/$name.yaml"; fi
done
! static_among "$@" || start_kubelet
rmdir -- "$aside" 2> /dev/null || true
