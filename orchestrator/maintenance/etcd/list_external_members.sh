# Report all members of the external etcd that this host's API server uses; nothing if there is no such etcd.
# `use_external_member` sets `remote` to that etcd's URLs.
# Runs after: maintenance/etcd/with_member.sh
. ./maintenance/etcd/etcdctl.sh
. ./maintenance/etcd/ask_members.sh
set -u
use_external_member
[ -n "$remote" ] || exit 0
ask_members
