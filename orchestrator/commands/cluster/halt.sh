# $1 units; $2 seconds for a unit to stop; $3 … containers, as ID=SECONDS
# Units come first: a kubelet would start the containers again.
# Parameters: units wait_limit_s containers...
. ./commands/cluster/units.sh
. ./commands/cluster/runtime.sh
. ./maintenance/components/stop.sh
use_units "$1"
find_runtime_client
patience=$2; shift 2
for unit in $given; do hold "$unit" || exit; done
await_stop unit "$given" "$patience" || exit
for container in "$@"; do end_container "${container%=*}" "${container#*=}" & done
wait
