# $1 etcdctl's timeout, such as 5s; $2 … its arguments
# Parameters: timeout arguments...
set -u; umask 077
. ./maintenance/etcd/member.sh
patience=$1; shift
[ -n "$pid" ] || { echo "no etcd runs on this host" >&2; exit 3; }
etcdctl "$@"
