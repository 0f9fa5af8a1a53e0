# $1 units; $2 … pods, as NAMESPACE/NAME
. ./cluster/facts/frame.sh; . ./power/units.sh; . ./power/runtime.sh
shift
for unit in $given; do
  head unit "$unit"; property "$unit" ActiveState | body
  [ ! -e "$(hold_of "$unit")" ] || head held "$unit"
done
ask client echo "$client"
ask containers running
for pod in "$@"; do head pod "$pod"; running "$pod" | body; done
ask mounts volume_mounts
head end
