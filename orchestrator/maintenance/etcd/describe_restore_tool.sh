# Report the tool that would restore a snapshot on this host. An image is mounted read-only, and only for a moment.
# $1 the image of the etcd that will run on the data. Omit it for this host's member; the test restore then also
# needs that member's etcd and etcdctl.
# The libraries set `root` (the root directory of etcd's process or mounted image) and `service` (its systemd unit).
# The `find_…` functions set `restore_tool`. Each is empty if there is none.
# Runs after: maintenance/etcd/with_member.sh
. ./at_exit.sh
. ./cluster/facts/frame.sh
. ./maintenance/etcd/member_tools.sh
set -u
at_exit unmount_images
image=${1:-$(member_image)}
if [ -n "${1:-}" ]; then
  find_restore_tool_of "$image"
else
  mount_member_image
  if [ -z "$root$service" ]; then
    for name in etcd etcdctl; do [ -n "$(tool "$name")" ] || heading missing "$name"; done
  fi
  find_member_restore_tool
fi
ask image echo "$image"
ask tool echo "$restore_tool"
ask ctr command -v ctr
