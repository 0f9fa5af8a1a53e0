# $1 the namespace, $2 `KIND/NAME`, $3 a merge patch
. ./commands/certificates/ask_cluster.sh
# Parameters: namespace name patch
kube patch -n "$1" "$2" --type=merge -p "$3"
