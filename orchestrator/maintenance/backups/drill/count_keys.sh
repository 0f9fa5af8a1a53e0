# Report the status, hash and key counts of the temporary etcd.
# $1 the revision to hash; $2 … prefixes to count
# Parameters: arguments...
# Runs after: maintenance/etcd/with_member.sh
# Runs after: maintenance/backups/drill/with_snapshot.sh
# Runs after: maintenance/backups/drill/with_etcd.sh
. ./maintenance/backups/drill/keys.sh
set -u
count_keys "$@"
