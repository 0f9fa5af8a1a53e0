# `purpose` is `restore` for a snapshot, or `raise` for the old data with a higher revision. restore_snapshot.sh describes
# the parameters after it. The data is restored next to the live data while etcd is up, so that only the swap causes
# downtime. etcd's own tool is used, and is kept: while etcd is stopped, there is no process to copy it from.
# Variables:
#   target         a new data directory, or "" to use `data`
#   bumped_copy    a copy of the old data with a higher revision
# The sourced functions also read the variables that are set below. `units` has NAME=UNIT for each service.
# `static_among NAME…` is true if one of these components is a static pod.
# Parameters: plan data target units purpose snapshot name peer cluster token bump trailer
# Runs after: maintenance/etcd/with_member.sh
. ./maintenance/kubeadm/components/etcd_data.sh
. ./maintenance/etcd/member_tools.sh
. ./maintenance/etcd/restore_snapshot.sh
set -eu; umask 077
plan=$1 data=$2 target=$3 units=$4 purpose=$5 snapshot=$6
staged_data=$(staged_data_path)
bumped_copy=$(bumped_copy_path)
if [ "$purpose" = raise ]; then staged_data=$bumped_copy target=; else require_etcd_data "$data"; fi
at_exit unmount_images
mount_member_image
etcdutl=$(dirname -- "$snapshot")/etcdutl
if [ ! -x "$etcdutl" ]; then
  find_member_restore_tool
  require_restore_tool
  cp -- "$restore_tool" "$etcdutl.part"; mv -- "$etcdutl.part" "$etcdutl"
fi
if static_among etcd; then [ -d "$data" ] || { echo "$data does not exist" >&2; exit 7; }; else make_parent; fi
if [ -n "$target" ]; then
  [ ! -e "$target" ] || { echo "$target already exists" >&2; exit 9; }
  mkdir -p -- "$(dirname -- "$target")"
fi
shift 5
restore_snapshot "$etcdutl" "$staged_data" "$@"
hand_over "$staged_data" "$data"
sync -f -- "$staged_data"; : > "$staged_data/ready"
