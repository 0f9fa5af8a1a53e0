# $1 the namespace, $2 `KIND/NAME`, $3 a merge patch
# Parameters: namespace name patch
# Runs after: cluster/facts/with_own_api.sh
. ./commands/certificates/ask_cluster.sh
set -u
kube patch -n "$1" "$2" --type=merge -p "$3"
