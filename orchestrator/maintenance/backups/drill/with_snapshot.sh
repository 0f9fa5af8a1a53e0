# Describe an uploaded snapshot for with_etcd.sh, then run a command. copy.sh explains the parameters.
# Parameters: directory programs trailer memory room
. ./maintenance/backups/drill/copy.sh
set -u
export_copy "$@"
shift 5
exec "$@"
