# Save a snapshot of this host's etcd member, or of the external etcd. snapshot.sh explains the parameters.
# Parameters: file timeout needed share
# Runs after: maintenance/etcd/with_member.sh
. ./maintenance/backups/snapshot.sh
set -u; umask 077
use_external_member
save_snapshot "$@"
