# Check that the host is unused, and mark it as claimed by this plan. paths.sh describes the files in `$added`.
# `$added` is the directory where the plan records its changes to this host. `sync_notes` flushes it to disk. `$secrets`
# is a directory in memory. `$data` is etcd's data directory. `$state` is /var/lib/orchestrator. `$more_ports` are those
# of the kubelet, the controller manager and the scheduler.
# Parameters: plan
. ./maintenance/nodes/membership/add/machine.sh
. ./maintenance/nodes/updates/os_family.sh
. ./maintenance/kubeadm/components/occupied.sh
set -eu; umask 022
use_addition "$1"; shift
family=$(os_family)
if [ ! -e "$added/own" ]; then
  in_use=$(occupied "$data" $more_ports | tr '\n' ' ')
  [ -z "$in_use" ] || { echo "the host is in use: found $in_use" >&2; exit 6; }
  mkdir -p -- "$state"; chmod 700 "$state"; rm -rf -- "$added"; mkdir -p -m 700 -- "$state/$plan" "$added"
  : > "$added/files"; : > "$added/packages"; : > "$added/settings"
  # What was there before stays after an undo, such as preloaded images.
  ls -d /etc/cni/net.d/* /etc/kubernetes /var/lib/kubelet /var/lib/containerd > "$added/there" 2> /dev/null || true
  [ "$family" != apt ] || apt-mark showhold > "$added/held"
  sync_notes; : > "$added/own"; sync_notes
fi
# A directory in memory, for what must not stay on a disk.
mkdir -p -m 700 -- "$secrets"
mkdir -p -- "$secrets/pods" "$secrets/patches"
