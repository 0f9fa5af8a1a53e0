# Parameters: file timeout needed share
# Runs after: maintenance/etcd/with_member.sh
. ./maintenance/backups/snapshot.sh
set -u; umask 077
use_external_member
save_snapshot "$@"
