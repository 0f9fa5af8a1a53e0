# Describe an uploaded snapshot for with_etcd.sh, then run a command. copy.sh explains the parameters.
# Parameters: directory programs trailer memory server_memory
. ./maintenance/backups/drill/copy.sh
set -u
export_copy "$@"
shift 5
exec "$@"
