. ./cluster/facts/frame.sh; . ./commands/certificates/places.sh
[ ! -e "$pending" ] || head pending
