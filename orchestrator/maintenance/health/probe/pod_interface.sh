# Print the MTU and the addresses of a probe pod.
# $1 the pod's UID
. ./cluster/facts/frame.sh
. ./maintenance/health/probe/probe_pod.sh
set -u
find_pod "$1" || exit 0
ask mtu pod_mtu
heading addresses
in_pod ip -o address show dev eth0 scope global 2> /dev/null | awk '{ sub("/.*", "", $4); print $4 }' | body
