# $1 … packages with versions
# Parameters: updates...
. ./maintenance/host_updates/fetch.sh
set -u
fetch_updates "$@"
