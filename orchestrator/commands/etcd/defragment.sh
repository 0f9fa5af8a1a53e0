# Run etcdctl with these arguments, then touch a marker file, whose time `etcd status` shows as the last defragmentation.
# `state` is this tool's directory on the host. The function `etcdctl` reads `etcdctl_timeout`.
# Parameters: timeout arguments...
# Runs after: maintenance/etcd/with_member.sh
. ./cluster/facts/paths.sh
. ./maintenance/etcd/etcdctl.sh
set -u; umask 077
etcdctl_timeout=$1; shift
require_member
etcdctl "$@" || exit
mkdir -p -m 700 "$state" && touch "$state/etcd-defragmented" || true
