# Like apt/repository.sh. dnf reads only files that end with `.repo`.
set -u
. ./programs/dnf/sources.sh; . ./programs/move_sources.sh
move_sources "$1"
