# Make requests from the network namespace of a probe pod, with the host's bash.
# $1 the pod's UID; $2 for how many seconds a failed request is repeated; then `KIND ADDRESSES PORT` for each request.
# KIND is `tcp`, `dns` for a name in the cluster, `record:NAME` for a Service in kube-system, or `upstream` for a query
# that the cluster's DNS has to forward.
# ADDRESSES are separated by spaces, and one has to respond. Without any, the pod's own name server is asked.
# Each request prints `@@request NUMBER` and its error, if it failed.
. ./cluster/facts/frame.sh
. ./cluster/facts/connections.sh
set -u
uid=$1 retry_timeout_s=$2; shift 2
# Find the pod's pause process, whose network namespace and resolv.conf the requests use.
# Source: kubelet, `ToSystemd`: the control group has the pod's UID, with `_` for `-` under systemd.
pid=
for file in $(grep -l -s -F -e "pod$uid" -e "pod$(echo "$uid" | tr - _)" /proc/[0-9]*/cgroup); do
  process=${file%/cgroup}
  if grep -q -s -x pause "$process/comm" && [ -s "$process/root/etc/resolv.conf" ]; then pid=${process#/proc/}; fi
done
[ -n "$pid" ] || { heading impossible; echo "the pod's process is not visible on the host" | body; exit 0; }
in_pod() { nsenter --net="/proc/$pid/ns/net" "$@"; }
error=$(in_pod true 2>&1) || { heading impossible; echo "$error" | body; exit 0; }
# Source: kubelet, `generateSearchesForDNSClusterFirst`: the second search domain is `svc.CLUSTER_DOMAIN`.
nameserver=$(awk '$1 == "nameserver" { print $2; exit }' "/proc/$pid/root/etc/resolv.conf")
domain=$(awk '$1 == "search" { print $3; exit }' "/proc/$pid/root/etc/resolv.conf")

error_of() {
  case $1 in
    tcp) tcp_error "$2" "$3" 1 in_pod ;;
    dns) dns_error "$2" "$3" "kubernetes.default.$domain" in_pod ;;
    record:*) dns_error "$2" "$3" "${1#record:}.kube-system.$domain" in_pod ;;
    upstream) dns_error "$2" "$3" "" in_pod ;;
  esac
}
# `request KIND ADDRESSES PORT` prints the last error. Many clusters have no upstream, so that is not waited for.
request() {
  end=$(($(date +%s) + retry_timeout_s))
  while :; do
    for address in ${2:-${nameserver:-127.0.0.1}}; do
      error=$(error_of "$1" "$address" "$3")
      [ -n "$error" ] || return 0
    done
    if [ "$1" = upstream ] || [ "$(date +%s)" -ge "$end" ]; then echo "$address: $error"; return; fi
    sleep 0.2
  done
}
number=0
while [ $# -ge 3 ]; do
  printf '@@request %s\n %s\n' "$number" "$(request "$1" "$2" "$3")" &
  number=$((number + 1)); shift 3
done
wait
