# Like run_etcdctl.sh. `etcd status` reads the modification time of the marker file.
# Parameters: timeout arguments...
# Runs after: maintenance/etcd/with_member.sh
. ./cluster/facts/paths.sh
. ./maintenance/etcd/etcdctl.sh
set -u; umask 077
etcdctl_timeout=$1; shift
require_member
etcdctl "$@" || exit
mkdir -p -m 700 "$state" && touch "$state/etcd-defragmented" || true
