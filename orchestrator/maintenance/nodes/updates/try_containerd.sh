# Start another version of containerd with the host's configuration, without installing it. Only a start shows whether
# the CRI plugin accepts its settings: `config dump` does not validate them. Source: containerd#12612.
# Parameters: package version
. ./maintenance/nodes/updates/containerd_package.sh
. ./maintenance/kubeadm/packages/containerd.sh
set -u
unchecked() { heading unchecked; echo "$1" | body; exit 0; }
# The daemon gets its own mounts, network and processes, with an empty /run for its data and sockets. It ends with the
# first process of its namespace. Source: pid_namespaces(7). containerd would start the programs in /opt/nri/plugins.
ISOLATED='
  mount -t tmpfs tmpfs /run || exit
  [ ! -d /opt/nri ] || mount -t tmpfs tmpfs /opt/nri || exit
  ip link set lo up
  socket=/run/trial/containerd.sock
  "$@" --root /run/trial/root --state /run/trial/state --address "$socket" --log-level warn &
  while [ ! -S "$socket" ] && [ -e "/proc/$!/exe" ]; do sleep 0.1; done
  [ -S "$socket" ] && ctr --address "$socket" plugins ls | grep -q "grpc\.v1 *cri .*ok"'
# `loads_cri BINARY` prints the daemon's log.
loads_cri() {
  [ ! -f "$containerd_config" ] || set -- "$1" --config "$containerd_config"
  timeout -s KILL 60 unshare --mount --net --pid --fork --kill-child --mount-proc sh -c "$ISOLATED" sh "$@" 2>&1
}
# Print the settings with which a second daemon would reach the data or the sockets of the first one.
shared_settings() {
  containerd_dump | grep -E "^ *((root_path|pool_name) = ['\"][^'\"]|(address|socket_path) = ['\"](unix://)?/)" |
    grep -v -E "= .(unix://)?(/var)?/run/" | awk '{ print $1 }'
}
make_temp_dir
refresh_lists > /dev/null
unpack_version "$1" "$2" > "$dir/simulated" 2>&1; rc=$?
heading simulated "$rc"; without_credentials < "$dir/simulated" | body
[ "$rc" = 0 ] || exit 0
new=$dir/new/usr/bin/containerd
[ -x "$new" ] || unchecked "its package could not be downloaded, verified and unpacked"
"$new" --version > /dev/null 2>&1 || unchecked "it does not run with the host's current libraries"
# containerd 2 has removed two runtimes. It starts with them, but cannot run their pods. Source: its RELEASES.md.
removed=$(containerd_dump | grep -E '^ *runtime_type = ' | grep -o -E 'io\.containerd\.(runtime\.v1\.linux|runc\.v1)' | sed 1q)
if [ -n "$removed" ] && ! "$new" --version | grep -q -E ' v?1\.'; then
  heading rejected "$containerd_config"
  echo "io.containerd.runc.v2 has replaced the runtime_type $removed" | body
  exit 0
fi
shared=$(shared_settings | sed 1q)
[ -z "$shared" ] || unchecked "a second containerd would share the running one's $shared"
if loads_cri "$new" > "$dir/log"; then heading works; exit 0; fi
# The isolation itself may be the cause, for example if the configuration has an address of the host.
loads_cri containerd > /dev/null || unchecked "even the installed version does not start in a private namespace"
heading rejected "$containerd_config"
grep -E '^containerd: |level=fatal|failed to load plugin.*cri' "$dir/log" | body
