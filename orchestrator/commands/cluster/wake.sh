# $1 units
# Parameters: units
. ./commands/cluster/units.sh
use_units "$1"
for unit in $given; do release "$unit" || exit; done
