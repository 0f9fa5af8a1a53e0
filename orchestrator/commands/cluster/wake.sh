# $1 units
. ./commands/cluster/units.sh
# Parameters: units
for unit in $given; do let_go "$unit" || exit; done
