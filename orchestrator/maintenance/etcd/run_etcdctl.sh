# Run etcdctl against this host's etcd member.
# $1 etcdctl's timeout, such as 5s; $2 … its arguments
# Parameters: timeout arguments...
# Runs after: maintenance/etcd/with_member.sh
. ./maintenance/etcd/etcdctl.sh
set -u; umask 077
etcdctl_timeout=$1; shift
require_member
etcdctl "$@"
