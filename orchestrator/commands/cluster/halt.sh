# Stop units so that they stay stopped after a reboot, then stop containers in parallel.
# $1 units; $2 seconds for a unit to stop; $3 … containers, as ID=SECONDS
# Units come first: a kubelet would start the containers again.
# `use_units` sets `unit_names`. `hold` stops a unit, with a drop-in that keeps it from starting.
# Parameters: units wait_limit_s containers...
. ./commands/cluster/units.sh
. ./commands/cluster/runtime.sh
. ./maintenance/kubeadm/components/stop.sh
use_units "$1"
find_runtime_client
wait_limit_s=$2; shift 2
for unit in $unit_names; do hold "$unit" || exit; done
await_stop unit "$unit_names" "$wait_limit_s" || exit
for container in "$@"; do stop_container "${container%=*}" "${container#*=}" & done
wait
