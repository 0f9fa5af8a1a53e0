# Start units that `cluster stop` has stopped. $1 their names, separated by spaces
# Parameters: units
. ./commands/cluster/units.sh
use_units "$1"
for unit in $unit_names; do release "$unit" || exit; done
