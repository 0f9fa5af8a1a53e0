# Like apt/repository.sh. dnf reads only files that end with `.repo`.
# Parameters: minor
. ./cluster/facts/dnf/sources.sh
. ./maintenance/kubeadm/packages/move_sources.sh
set -u
find_dnf_sources
move_sources "$1" in_dnf_sources
