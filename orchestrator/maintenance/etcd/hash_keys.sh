# Print the hash of this host's etcd keys. $1 a revision, 0 for the latest.
# `pid` is the etcd process that with_member.sh has found; empty if none runs.
# Runs after: maintenance/etcd/with_member.sh
. ./cluster/facts/frame.sh
. ./maintenance/etcd/etcdctl.sh
set -u
if [ -n "$pid" ]; then ask hash etcdctl endpoint hashkv --rev "$1"; fi
heading end
