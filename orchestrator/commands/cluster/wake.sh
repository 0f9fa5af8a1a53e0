# $1 units
. ./commands/cluster/units.sh
for unit in $given; do let_go "$unit" || exit; done
