. ./maintenance/etcd/external_member.sh
[ -n "$remote" ] || exit 0
. ./maintenance/etcd/ask_members.sh
