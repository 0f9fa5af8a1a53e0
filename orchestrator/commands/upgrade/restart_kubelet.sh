# Follows the `install.sh` of a source: installs packages, restarts the kubelet, and closes connections.
# A kubelet of a new minor restarts the static pods of its node 2 to 5 s after its first start, so wait for the new API
# server: 20 s for the old one to exit, 20 s for the new one to listen. After 8 s without a restart there is none to
# wait for.
# Without traps from here on: a new subshell of dash loses a signal that it gets before it has reset them, and
# `stop_closing` would wait forever.
# Parameters: held sources packages...
. ./commands/upgrade/close_connections.sh
set -u
install_packages "$@"
hold_again; trap - EXIT HUP INT TERM PIPE
server=$(pids_of kube-apiserver) member=$(pids_of etcd)
old_ones_have_exited() { for process in $server $member; do [ ! -d "/proc/$process" ] || return 1; done; }
# The kubelet starts the new pods while the old ones still hold their ports. They crash, and its backoff then keeps the
# API down (seen: 21 s). Its watches back off meanwhile, so it misses new pods for up to another minute (seen: 67 s).
# A restart resets both, and the node is drained. Source: kubelet 1.34, `doBackOff`; client-go, `tools/cache/reflector.go`.
skip_backoff() {
  if runs kube-apiserver && { [ -z "$member" ] || runs etcd; }; then return 0; fi
  systemctl restart kubelet
}
wait_for_new_server() {
  replaced=''
  for round in $(seq 0 79); do
    if [ -z "$replaced" ] && old_ones_have_exited; then replaced=yes; skip_backoff || return; fi
    if listens "$port" && { [ -n "$replaced" ] || [ "$round" -ge 16 ]; }; then return 0; fi
    sleep 0.5
  done
}
start_closing
systemctl daemon-reload && systemctl restart kubelet; rc=$?
if [ "$rc" = 0 ] && [ -n "$closing" ] && [ -n "$server" ]; then wait_for_new_server; rc=$?; fi
stop_closing
exit "$rc"
