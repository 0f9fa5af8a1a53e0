# Make requests from the network namespace of a probe pod, with the host's bash.
# $1 the pod's UID; $2 for how many seconds a failed request is repeated; then `KIND ADDRESSES PORT` for each request.
# KIND is `tcp`, `dns` for a name in the cluster, `record:NAME` for a Service in kube-system, `upstream` for a query
# that the cluster's DNS has to forward, or `large` for a query that fills the pod's MTU.
# ADDRESSES are separated by spaces, and one has to respond. Without any, the pod's own name server is asked.
# Each request prints `@@request NUMBER` and its error, if it failed.
. ./cluster/facts/connections.sh
. ./maintenance/health/probe/probe_pod.sh
set -u
uid=$1 retry_timeout_s=$2; shift 2
find_pod "$uid" || exit 0
# Source: kubelet, `generateSearchesForDNSClusterFirst`: the second search domain is `svc.CLUSTER_DOMAIN`.
nameserver=$(awk '$1 == "nameserver" { print $2; exit }' "/proc/$pid/root/etc/resolv.conf")
domain=$(awk '$1 == "search" { print $3; exit }' "/proc/$pid/root/etc/resolv.conf")

error_of() {
  case $1 in
    tcp) tcp_error "$2" "$3" 1 in_pod ;;
    dns) dns_error "$2" "$3" "kubernetes.default.$domain" in_pod ;;
    record:*) dns_error "$2" "$3" "${1#record:}.kube-system.$domain" in_pod ;;
    upstream) dns_error "$2" "$3" "" in_pod ;;
    large) if mtu=$(pod_mtu | grep .); then large_packet_error "$2" "$3" "$mtu" in_pod; else echo unreachable; fi ;;
  esac
}
# `request KIND ADDRESSES PORT` prints the last error. Many clusters have no upstream, so that is not waited for.
# A large packet has its own retries.
request() {
  end=$(($(date +%s) + retry_timeout_s))
  while :; do
    for address in ${2:-${nameserver:-127.0.0.1}}; do
      error=$(error_of "$1" "$address" "$3")
      [ -n "$error" ] || return 0
    done
    if [ "$1" = upstream ] || [ "$1" = large ] || [ "$(date +%s)" -ge "$end" ]; then echo "$address: $error"; return; fi
    sleep 0.2
  done
}
number=0
while [ $# -ge 3 ]; do
  printf '@@request %s\n %s\n' "$number" "$(request "$1" "$2" "$3")" &
  number=$((number + 1)); shift 3
done
wait
