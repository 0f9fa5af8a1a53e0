# $1 `restore` for a snapshot, or `raise` for the old data with a higher revision; $2 the file; $3 … as
# restore_snapshot.sh The data is restored next to the live data while etcd is up, so that only the swap causes
# downtime. etcd's own tool is used, and is kept: while etcd is stopped, there is no process to copy it from.
# Parameters: plan data target units purpose snapshot name peer cluster token bump trailer
# Runs after: maintenance/etcd/with_member.sh
. ./maintenance/components/etcd_data.sh
. ./maintenance/etcd/member_tools.sh
. ./maintenance/etcd/restore_snapshot.sh
set -eu; umask 077
find_etcd_places "$@"; shift 4
purpose=$1 snapshot=$2
if [ "$purpose" = raise ]; then stage=$back target=; fi
at_exit unmount_images
mount_member_image
program=$(dirname -- "$snapshot")/etcdutl
if [ ! -x "$program" ]; then
  find_member_restore_tool
  require_restore_tool
  cp -- "$restore_tool" "$program.part"; mv -- "$program.part" "$program"
fi
if static_among etcd; then [ -d "$data" ] || { echo "$data does not exist" >&2; exit 7; }; else make_parent; fi
if [ -n "$target" ]; then
  with_new_directory "$(manifest_of etcd)" > /dev/null || { echo "etcd.yaml does not use $data as kubeadm does" >&2; exit 8; }
  [ ! -e "$target" ] || { echo "$target already exists" >&2; exit 9; }
  mkdir -p -- "$(dirname -- "$target")"
fi
shift
restore_snapshot "$program" "$stage" "$@"
hand_over "$stage" "$data"
sync -f -- "$stage"; : > "$stage/ready"
