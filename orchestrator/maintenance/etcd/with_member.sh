# Find the cluster's etcd member on this host, then run a command. member.sh reads the result from the environment.
#
# The member is the static pod's process. If there is no such process and no manifest, it is the service that this
# host's API server lists in `--etcd-servers`; without an API server, the service on etcd's default port is preferred.
# An application may also run an etcd here, and Kubespray runs a second one for events.
#
# `flag NAME` prints a flag of the current candidate, and `server NAME` one of the API server. `pids_of` prints the PIDs
# of a static pod, and `services` those outside of pods. `wanted`, set at the end, has the URLs of `--etcd-servers`.
. ./cluster/facts/manifest_values.sh
. ./maintenance/etcd/member.sh
. ./cluster/facts/component_units.sh
set -u
use_process() {
  pid=$1 root=/proc/$1/root arguments=$(lines_of "$1" cmdline)
  variables=$(lines_of "$1" environ | sed -n '/^ETCD_/p')
  settings=$(startup_flag config-file)
}
# Print the API server's arguments, one per line: from its manifest, its process, or its stopped unit.
find_server_args() (
  if static kube-apiserver; then manifest_flags kube-apiserver
  elif process=$(serving_process) && [ -n "$process" ]; then lines_of "$process" cmdline
  else for api_unit in $(units_of kube-apiserver | sed 1q); do
    binary_of "$api_unit"; unit_env_and_args "$api_unit" | sed -n 's/^arg //p'
  done
  fi
)
has_client_url() {
  listens=$(flag listen-client-urls)
  echo "${listens:-http://localhost:2379},$(flag advertise-client-urls)" | tr , '\n' | loopback | grep -q "$@"
}
# `find_service ARGS…` selects the first service whose client URL matches these grep(1) arguments.
find_service() {
  for process in $(services etcd); do
    use_process "$process"
    service=$(unit_of_process "$pid" etcd)
    has_client_url "$@" || continue
    home=$(dirname -- "$(readlink "/proc/$pid/exe")")
    return 0
  done
  # No running service matches, so try the stopped ones.
  pid='' root=''
  for service in $(units_of etcd); do
    arguments=$(unit_arguments "$service")
    variables=$(unit_env_and_args "$service" | sed -n 's/^env ETCD_/ETCD_/p'); settings=$(startup_flag config-file)
    # Skip a unit that a package installed but nobody configured.
    [ -n "$wanted$(flag advertise-client-urls)" ] && has_client_url "$@" || continue
    home=$(printf '%s\n' "$(binary_of "$service")" "$arguments" | grep -E '(^|/)etcd$' | sed 1q)
    home=$(dirname -- "$(readlink -m -- "$(command -v "$home" || echo "$home")")")
    return 0
  done
  service='' settings='' arguments='' variables=''
  return 1
}
server_args=$(find_server_args)
for process in $(pids_of etcd | tail -n 1); do use_process "$process"; done
if [ -z "$pid" ] && ! static etcd; then
  wanted=$(server etcd-servers | tr , '\n' | loopback)
  if [ -n "$wanted" ]; then find_service -x -F -e "$wanted" || true
  else find_service -e ':2379$' || find_service -e '^http' || true
  fi
fi
export ORCHESTRATOR_MEMBER_PID="$pid" ORCHESTRATOR_MEMBER_ROOT="$root" ORCHESTRATOR_MEMBER_SETTINGS="$settings"
export ORCHESTRATOR_MEMBER_SERVICE="$service" ORCHESTRATOR_MEMBER_HOME="$home" ORCHESTRATOR_SERVER_WORDS="$server_args"
export ORCHESTRATOR_MEMBER_ARGUMENTS="$arguments" ORCHESTRATOR_MEMBER_VARIABLES="$variables"
exec "$@"
