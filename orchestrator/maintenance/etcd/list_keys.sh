. ./cluster/facts/frame.sh; . ./maintenance/etcd/member.sh
patience=60s
if [ -n "$pid" ]; then ask keys etcdctl get / --prefix --keys-only; fi
head end
