# Like apt/repository.sh. dnf reads only files that end with `.repo`.
# Parameters: minor
set -u
. ./maintenance/packages/dnf/sources.sh; . ./maintenance/packages/move_sources.sh
move_sources "$1"
