# Print the keys and revisions of this host's etcd member, without values. `etcdctl_timeout` is etcdctl's timeout.
# `pid` is the etcd process that with_member.sh has found; empty if none runs.
# Runs after: maintenance/etcd/with_member.sh
. ./cluster/facts/frame.sh
. ./maintenance/etcd/etcdctl.sh
set -u
etcdctl_timeout=60s
if [ -n "$pid" ]; then ask keys etcdctl get / --prefix --keys-only; fi
heading end
