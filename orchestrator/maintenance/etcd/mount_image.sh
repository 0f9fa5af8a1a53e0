# Use the images of stopped static pods: `mount_of NAME` mounts the image at `$mount`, which is empty if that
# fails; `mount_image IMAGE` does the same for any image; `unmount_images` unmounts everything.
# Source: ctr(8), `images mount`: read-only; only `unmount --rm` also removes the snapshot behind the mount.
. ./maintenance/etcd/manifests.sh
mounted='' mount=''
mount_of() { mount_image "$(value_in_manifest_of "$1" image)"; }
mount_image() {
  mount=
  mount_point=$(mktemp -d /var/tmp/orchestrator.XXXXXX) || return 0
  mounted="$mounted $mount_point"
  if ctr --namespace k8s.io images mount "$1" "$mount_point" > /dev/null 2>&1; then mount=$mount_point; fi
}
unmount_images() {
  for mount_point in $mounted; do
    ctr --namespace k8s.io images unmount --rm "$mount_point" > /dev/null 2>&1 || true
    rmdir -- "$mount_point" 2> /dev/null || true
  done
  mounted=
}
