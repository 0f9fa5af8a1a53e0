# $1 minor version
# Change apt's source files to the repository of that minor version. If only apt's lists show which repository has
# Kubernetes, they are updated first.
. ./maintenance/packages/apt/sandbox.sh; . ./maintenance/packages/apt/update.sh; . ./maintenance/packages/move_sources.sh
# Parameters: minor
if [ "$how" = apt ]; then
  update -o Dir::Etc::sourcelist="$dir/none.list" -o Dir::Etc::sourceparts="$dir/parts" \
    -o APT::Update::Error-Mode=any || exit
fi
move_sources "$1"
