# Use the images of static pods that do not run: `mount_of NAME` mounts the image at `$mount`, which is empty if that
# fails; after `unpacked`, `tool` looks into etcd's image; `packed` unmounts everything. `mount_image IMAGE` is for any.
# Source: ctr(8), `images mount`: read-only; only `unmount --rm` also removes the snapshot behind the mount.
. ./etcd/member.sh
mounted=; mount=
mount_of() {
  mount_image "$(cat "/etc/kubernetes/manifests/$1.yaml" /etc/kubernetes/orchestrator-*/"$1.yaml" 2> /dev/null |
    sed -n 's/^ *\(- \)\{0,1\}image: *//p' | sed 1q)"
}
mount_image() {
  mount=
  place=$(mktemp -d /var/tmp/orchestrator.XXXXXX) || return 0
  mounted="$mounted $place"
  if ctr --namespace k8s.io images mount "$1" "$place" > /dev/null 2>&1; then mount=$place; fi
}
unpacked() {
  [ -z "$root$service" ] || return 0
  mount_of etcd; root=$mount
}
packed() {
  for place in $mounted; do
    ctr --namespace k8s.io images unmount --rm "$place" > /dev/null 2>&1 || true
    rmdir -- "$place" 2> /dev/null || true
  done
  mounted=
}
