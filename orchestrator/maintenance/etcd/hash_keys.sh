# $1 a revision, 0 for the latest
. ./cluster/facts/frame.sh; . ./maintenance/etcd/member.sh
if [ -n "$pid" ]; then ask hash etcdctl endpoint hashkv --rev "$1"; fi
head end
