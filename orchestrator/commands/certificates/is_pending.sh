. ./cluster/facts/frame.sh
. ./commands/certificates/places.sh
set -u
[ ! -e "$pending" ] || heading pending
