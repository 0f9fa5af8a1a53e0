# `use_units UNITS` makes each unit its own name for `hold` and `release`. All stops share one drop-in, so any start
# finds it.
. ./maintenance/components/static_pod_units.sh
use_units() {
  plan=cluster-stop given=$1 units=
  for unit in $given; do units="$units $unit=$unit"; done
}
