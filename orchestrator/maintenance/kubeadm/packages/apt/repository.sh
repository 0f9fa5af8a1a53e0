# $1 minor version
# Change apt's source files to the repository of that minor version. If only apt's lists show which repository has
# Kubernetes, they are updated first.
# `$dir` is a temporary directory.
# Parameters: minor
. ./maintenance/kubeadm/packages/apt/sandbox.sh
. ./maintenance/kubeadm/packages/apt/update.sh
. ./maintenance/kubeadm/packages/move_sources.sh
set -u
make_sandbox "$1"
# `make_sandbox` sets `$how` to the way in which it recognized the repository: `apt` means by apt's lists.
if [ "$how" = apt ]; then
  update -o Dir::Etc::sourcelist="$dir/none.list" -o Dir::Etc::sourceparts="$dir/parts" \
    -o APT::Update::Error-Mode=any || exit
fi
move_sources "$1" in_apt_sources
