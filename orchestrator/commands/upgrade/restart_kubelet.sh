# Follows the `install.sh` of a source: installs packages, restarts the kubelet, and closes connections.
# A kubelet of a new minor replaces the static pods of its node 2 to 5 s after its first start, so wait up to 40 s for
# the new ones. If the old API server still serves after 8 s, it stays.
# The new pods start while the old ones hold their ports, and crash. The kubelet's backoff then keeps the API down (seen:
# 21 s), and its watches back off meanwhile (seen: 67 s). The node is drained, so another restart clears both.
# Without traps from here on: a new subshell of dash loses a signal that it gets before it has reset them, and
# `stop_closing` would wait forever.
# Parameters: held sources packages...
. ./cluster/facts/pod_logs.sh
. ./commands/upgrade/close_connections.sh
set -u
install_packages "$@"
hold_again; trap - EXIT HUP INT TERM PIPE
old_server=$(pids_of kube-apiserver) old_etcd=$(pids_of etcd)
have_exited() { for process; do [ ! -d "/proc/$process" ] || return 1; done; }
wait_for_new_pods() {
  restarted_again=no
  for round in $(seq 0 79); do
    if have_exited $old_server $old_etcd; then
      absent=$(for name in ${old_etcd:+etcd} kube-apiserver; do runs "$name" || echo "$name"; done)
      if [ -z "$absent" ] && process_listens "$port" $(programs kube-apiserver); then return 0; fi
      for name in $absent; do
        if [ "$restarted_again" = no ] && backs_off "$name"; then
          restarted_again=yes
          systemctl restart kubelet || return
        fi
      done
    elif [ "$round" -ge 16 ] && process_listens "$port" $old_server; then
      return 0
    fi
    sleep 0.5
  done
}
start_closing
systemctl daemon-reload && systemctl restart kubelet; rc=$?
if [ "$rc" = 0 ] && [ -n "$closing" ] && [ -n "$old_server" ]; then wait_for_new_pods; rc=$?; fi
stop_closing
exit "$rc"
