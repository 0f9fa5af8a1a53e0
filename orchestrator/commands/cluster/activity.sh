# Report the state of these units, the running containers (all, and those of each pod), and the mounted volumes.
# $1 units; $2 … pods, as NAMESPACE/NAME
# `use_units` sets `unit_names`. `find_runtime_client` sets `client` to crictl or ctr, or to "" if neither works.
# `hold_of UNIT` is the drop-in that keeps a unit stopped. `ask NAME COMMAND…` prints a section with the output.
. ./cluster/facts/frame.sh
. ./commands/cluster/units.sh
. ./commands/cluster/runtime.sh
set -u
use_units "$1"
find_runtime_client
shift
for unit in $unit_names; do
  state=$(property "$unit" ActiveState)
  heading unit "$unit"; echo "$state" | body
  # Source: systemd.journal-fields(7): unlike `--unit`, this match leaves out systemd's own lines about the unit.
  case $state in activating | failed)
    heading logged "$unit"; journalctl -q -b -n 1 -o cat "_SYSTEMD_UNIT=${unit%.service}.service" 2> /dev/null | body ;;
  esac
  [ ! -e "$(hold_of "$unit")" ] || heading held "$unit"
done
# A failed listing must not look like an empty one, so the runtime is then reported as unreachable.
list_running() {
  ids=$(running "$1" 2> /dev/null) || client=
  printf %s "$ids" | body
}
heading containers; list_running ''
for pod in "$@"; do heading pod "$pod"; list_running "$pod"; done
ask client echo "$client"
ask mounts volume_mounts
heading end
