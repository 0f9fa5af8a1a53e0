# $1 … the member and its cluster, as restore_snapshot.sh
# All members are restored from one snapshot, each under its own name, with one token. So they are one cluster when they
# start.
# Variables:
#   data           etcd's data directory
#   mark           the directory that records the plan's progress and changes
#   work_dir       the plan's uploaded files
#   staged_data    the restored data, until it is moved into place
# Parameters: plan data name peer cluster token bump trailer
. ./at_exit.sh
. ./commands/etcd/rebuild/machine.sh
. ./maintenance/kubeadm/components/require_etcd_data.sh
. ./maintenance/etcd/restore_tool.sh
. ./maintenance/etcd/restore_snapshot.sh
set -eu; umask 077
use_rebuild "$1" "$2"; shift 2
require_own "$mark"
[ ! -e "$data/member" ] || exit 0
! runs etcd || { echo "etcd runs" >&2; exit 6; }
require_etcd_data "$data"
# shellcheck disable=SC2174  # the mode is for the data directory's parent only
mkdir -p -m 755 -- "$(dirname -- "$data")"
at_exit unmount_images
find_restore_tool "$(manifest_value etcd image)" "$work_dir/files/tools"
require_restore_tool
restore_snapshot "$restore_tool" "$staged_data" "$work_dir/snapshot.db" "$@"
! command -v restorecon > /dev/null || restorecon -R "$staged_data"
sync -f -- "$staged_data"
if mountpoint -q "$data"; then mv -- "$staged_data/member" "$data/member"; rm -rf -- "$staged_data"; else
  [ ! -d "$data" ] || rmdir -- "$data"
  mv -- "$staged_data" "$data"
fi
chmod 700 "$data"; sync -f -- "$data"
rm -f -- "$work_dir/snapshot.db"
