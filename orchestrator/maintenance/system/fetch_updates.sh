# $1 … packages with versions
# Parameters: updates...
. ./maintenance/system/fetch.sh
set -u
fetch_updates "$@"
