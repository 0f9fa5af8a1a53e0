. ./cluster/facts/frame.sh; . ./certificates/places.sh
[ ! -e "$pending" ] || head pending
