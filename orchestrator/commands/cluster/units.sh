# `use_units UNITS` sets the variables that `hold` and `release` in static_pod_units.sh read. They look units up by
# component in `units`, so each unit is mapped to itself. `plan` is part of the name of the drop-in that keeps a unit
# stopped. It is the same for all stops, so that any start finds the drop-in.
. ./maintenance/kubeadm/components/static_pod_units.sh
use_units() {
  plan=cluster-stop unit_names=$1 units=
  for unit in $unit_names; do units="$units $unit=$unit"; done
}
