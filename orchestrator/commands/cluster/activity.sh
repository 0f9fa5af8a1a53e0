# $1 units; $2 … pods, as NAMESPACE/NAME
. ./cluster/facts/frame.sh
. ./commands/cluster/units.sh
. ./commands/cluster/runtime.sh
set -u
use_units "$1"
find_runtime_client
shift
for unit in $given; do
  state=$(property "$unit" ActiveState)
  heading unit "$unit"; echo "$state" | body
  # Source: systemd.journal-fields(7): unlike `--unit`, this match leaves out systemd's own lines about the unit.
  case $state in activating | failed)
    heading logged "$unit"; journalctl -q -b -n 1 -o cat "_SYSTEMD_UNIT=${unit%.service}.service" 2> /dev/null | body ;;
  esac
  [ ! -e "$(hold_of "$unit")" ] || heading held "$unit"
done
ask client echo "$client"
ask containers running
for pod in "$@"; do heading pod "$pod"; running "$pod" | body; done
ask mounts volume_mounts
heading end
