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
server=$(pids_of kube-apiserver)
start_closing
systemctl daemon-reload && systemctl restart kubelet; rc=$?
n=0
while [ "$rc" = 0 ] && [ -n "$closing" ] && [ -n "$server" ] && [ "$n" -lt 80 ]; do
  if listens "$port" && { [ "$n" -ge 16 ] || [ "$(pids_of kube-apiserver)" != "$server" ]; }; then break; fi
  n=$((n + 1)); sleep 0.5
done
stop_closing
exit "$rc"
