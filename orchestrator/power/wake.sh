# $1 units
. ./power/units.sh
for unit in $given; do let_go "$unit" || exit; done
