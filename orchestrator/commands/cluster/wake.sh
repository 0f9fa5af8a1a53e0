# Start units that `cluster stop` has stopped. $1 their names, separated by spaces
# `use_units` sets `unit_names`. `release` removes the drop-in that keeps a unit stopped, and starts the unit.
# Parameters: units
. ./commands/cluster/units.sh
use_units "$1"
for unit in $unit_names; do release "$unit" || exit; done
