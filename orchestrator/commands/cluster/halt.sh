# $1 units; $2 seconds for a unit to stop; $3 … containers, as ID=SECONDS
# Units come first: a kubelet would start the containers again.
. ./commands/cluster/units.sh; . ./commands/cluster/runtime.sh
# Parameters: units patience_s containers...
patience=$2; shift 2
for unit in $given; do hold "$unit" || exit; done
for unit in $given; do
  end=$(($(date +%s) + patience))
  until at_rest "$unit"; do
    [ "$(date +%s)" -lt "$end" ] || systemctl kill --signal=KILL -- "$unit"
    sleep 0.2
  done
done
for container in "$@"; do end_container "${container%=*}" "${container#*=}" & done
wait
