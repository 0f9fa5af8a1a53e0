# $1 units. Each is its own name for `hold` and `let_go`. All stops share one drop-in, so any start finds it.
plan=cluster-stop given=$1 units=
for unit in $given; do units="$units $unit=$unit"; done
. ./maintenance/components/static_pod_units.sh
