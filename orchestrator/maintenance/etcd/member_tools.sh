# The binaries of this host's etcd member, running or not. After `mount_member_image`, `tool` also looks into the image
# of a static pod that is down. `find_member_restore_tool` then sets `restore_tool`. The caller must run
# `unmount_images` at the end.
# From member.sh: `root` is the root directory of a running etcd, `service` its systemd unit, and `home` the directory
# of that unit's binary. Each is empty if there is none. `mount_of` sets `mount` to the image's mount point.
. ./maintenance/etcd/member.sh
. ./maintenance/etcd/restore_tool.sh
mount_member_image() {
  [ -z "$root$service" ] || return 0
  mount_of etcd; root=$mount
}
member_image() { [ -n "$service" ] || value_in_manifest_of etcd image; }
find_member_restore_tool() {
  if [ -n "$service" ]; then find_restore_tool "" "$home" "$root/usr/local/bin"
  else find_restore_tool "$(member_image)" ${root:+"$root/usr/local/bin" "$root/usr/bin" "$root/bin"}; fi
}
