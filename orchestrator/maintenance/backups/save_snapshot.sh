# Save a snapshot of this host's etcd member, or of the external etcd.
# `needed` is the free disk space that it requires, in bytes. `share` is etcdctl's CPU quota, such as 10%, or "".
# Parameters: file timeout needed share
# Runs after: maintenance/etcd/with_member.sh
. ./maintenance/backups/snapshot.sh
set -u; umask 077
use_external_member
save_snapshot "$@"
