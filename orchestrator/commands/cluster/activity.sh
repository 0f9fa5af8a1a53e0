# $1 units; $2 … pods, as NAMESPACE/NAME
. ./cluster/facts/frame.sh; . ./commands/cluster/units.sh; . ./commands/cluster/runtime.sh
shift
for unit in $given; do
  state=$(property "$unit" ActiveState)
  head unit "$unit"; echo "$state" | body
  # Source: systemd.journal-fields(7): unlike `--unit`, this match leaves out systemd's own lines about the unit.
  case $state in activating | failed)
    head logged "$unit"; journalctl -q -b -n 1 -o cat "_SYSTEMD_UNIT=${unit%.service}.service" 2> /dev/null | body ;;
  esac
  [ ! -e "$(hold_of "$unit")" ] || head held "$unit"
done
ask client echo "$client"
ask containers running
for pod in "$@"; do head pod "$pod"; running "$pod" | body; done
ask mounts volume_mounts
head end
