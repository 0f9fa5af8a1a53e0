# Print the heading `pending` if certificates have changed since the components last restarted.
. ./cluster/facts/frame.sh
. ./commands/certificates/paths.sh
set -u
[ ! -e "$pending" ] || heading pending
