# $1 … packages with versions
# Parameters: updates...
. ./maintenance/nodes/updates/fetch.sh
set -u
fetch_updates "$@"
