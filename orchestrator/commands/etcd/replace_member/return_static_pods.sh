# $1 … names of components
. ./maintenance/components/etcd_data.sh
# Parameters: names...
for name in "$@"; do
  if ! static_among "$name"; then let_go "$name"
  elif [ -f "$aside/$name.yaml" ]; then mv -- "$aside/$name.yaml" "$pods/$name.yaml"; fi
done
! static_among "$@" || awake
rmdir -- "$aside" 2> /dev/null || true
