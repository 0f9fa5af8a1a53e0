# Close connections to servers that are shutting down on this node, so that their clients reconnect. See
# docs/dev/decisions/0008.
. ./cluster/facts/kubeconfig.sh
. ./cluster/facts/manifest_values.sh
. ./cluster/facts/processes.sh
. ./cluster/facts/sockets.sh

# Whether etcd runs. Sets `member` to its process, and `started` to its start time, unless they are still valid.
# Source: proc(5): field 22 of `stat` is the start time in ticks since boot.
find_etcd() {
  if [ -n "$member" ] && [ -e "/proc/$member/exe" ]; then return 0; fi
  member=$(pids_of etcd | tail -n 1)
  [ -n "$member" ] && started=$(awk -v now="$(date +%s)" -v ticks="$(getconf CLK_TCK)" \
    'FNR == NR { up = $1; next } { sub(/.*\) /, ""); print int(now - up + $20 / ticks) }' \
    /proc/uptime "/proc/$member/stat")
}
# Whether the kubelet has told that etcd to stop: its manifest is newer than its process.
etcd_is_stopping() { written=$(stat -c %Y "$etcd_manifest" 2> /dev/null) && [ "$written" -gt "${started:-$written}" ]; }

# A controller manager that outlives its API server watches the nodes' Leases again only after a backoff. Meanwhile it
# misses their heartbeats, and marks all nodes and pods as not Ready (seen: 35 s after the API server began to stop). A
# new process starts counting from zero. One that has reconnected, through a load balancer on any port, stays.
# Source: Kubernetes 1.34, `nodelifecycle`, `tryUpdateNodeHealth`; client-go, `tools/cache/reflector.go`.
stop_disconnected_controller_manager() {
  to=$(kubeconfig_value /etc/kubernetes/controller-manager.conf server | sed -n 's/.*:\([0-9][0-9]*\)[^]:]*$/\1/p')
  for process in $(pids_of kube-controller-manager); do
    ss -H -t -n -p state established "( dport = :${to:-443} )" | grep -q "pid=$process," || kill "$process" 2> /dev/null
  done
}

# Each counter is the number of half seconds for which a state has lasted.
# - A stopping etcd waits up to 7 s for its API server's streams, which never end (seen: 7.2 s, and 2.2 s with this).
#   It has to be gone when the kubelet checks whether it may start the new etcd, after 10 s or more, or the delay
#   doubles. Source: etcd 3.6, `server/embed`, `Etcd.Close`.
# - A stopping API server closes its port immediately, and then waits for watches until it is killed after 30 s (seen:
#   30 s, and 2.8 s with this). Requests in flight get 2 s.
# - While etcd is replaced, the kubelet deletes the old etcd's mirror pod through the API server of this host, whose only
#   etcd has stopped (seen: 34 s on three of three nodes). Without the connection the call fails immediately, and
#   the kubelet starts the new etcd.
# A round must start few processes, or it takes a small machine's CPU from the starting API server.
close_connections() {
  etcd_manifest=/etc/kubernetes/manifests/etcd.yaml member='' stopping=0 without_api=0 without_etcd=0
  while sleep 0.5; do
    if listens "$port"; then without_api=0; else without_api=$((without_api + 1)); fi
    [ "$without_api" != 4 ] || close_sockets "( sport = :$port )"
    [ "$without_api" != 10 ] || stop_disconnected_controller_manager
    [ -f "$etcd_manifest" ] || continue
    if find_etcd; then
      without_etcd=0
      if etcd_is_stopping; then stopping=$((stopping + 1)); else stopping=0; fi
      [ "$stopping" != 3 ] || close_sockets "( sport = :2379 )"
      continue
    fi
    stopping=0
    without_etcd=$((without_etcd + 1))
    [ "$without_etcd" -ge 16 ] && [ $((without_etcd % 4)) = 0 ] || continue
    kubelet=$(systemctl show kubelet --property=MainPID --value)
    ss -H -t -n -p state established "( dport = :$port )" | grep "pid=$kubelet," |
      while read -r _ _ from _; do close_sockets src "$from"; done
  done
}

closing=
start_closing() {
  manifest=/etc/kubernetes/manifests/kube-apiserver.yaml
  if [ ! -f "$manifest" ] || ! command -v ss > /dev/null; then return 0; fi
  port=$(manifest_value kube-apiserver --secure-port); port=${port:-6443}
  close_connections & closing=$!
}
stop_closing() {
  [ -n "$closing" ] || return 0
  kill "$closing" 2> /dev/null; wait "$closing" 2> /dev/null || true
}
