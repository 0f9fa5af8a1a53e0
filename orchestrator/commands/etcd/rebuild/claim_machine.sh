# Check that the machine is fresh, and mark it: everything that is there from now on belongs to this plan.
# shellcheck disable=SC2174  # the parent directory exists
# Variables:
#   state          orchestrator's directory on the host
#   data           etcd's data directory
#   mark           the directory that records the plan's progress and changes
#   work_dir       the plan's uploaded files
#   components     etcd and the control plane components
# Parameters: plan data
. ./commands/etcd/rebuild/machine.sh
. ./maintenance/kubeadm/components/occupied.sh
set -eu; umask 077
use_rebuild "$1" "$2"; shift 2
mkdir -p -m 700 "$work_dir"
[ ! -e "$mark/own" ] || exit 0
found=$(occupied "$data" | tr '\n' ' ')
[ -z "$found" ] || { echo "the machine is in use: found $found" >&2; exit 6; }
for name in $components; do ! runs "$name" || { echo "the machine is in use: $name is running" >&2; exit 6; }; done
rm -rf -- "$mark.new"; mkdir -m 700 "$mark.new"
systemctl is-enabled kubelet > "$mark.new/enabled" 2> /dev/null || true
systemctl is-active kubelet > "$mark.new/active" 2> /dev/null || true
: > "$mark.new/files"; : > "$mark.new/directories"; : > "$mark.new/own"
sync -f -- "$state"; mv -- "$mark.new" "$mark"; sync -d -- "$state"
