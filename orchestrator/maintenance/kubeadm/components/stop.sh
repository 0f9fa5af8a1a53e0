# How every command stops a component. KIND is `pod` for static pods, `unit` or `process`, and TARGETS their names or IDs.
# `terminate KIND TARGETS` asks them to exit. The kubelet must be stopped first, or it would restart a static pod.
# `await_stop KIND TARGETS [SECONDS [PORT]]` waits until all have exited, and kills them after SECONDS.
# `stop_component NAME [SECONDS]` does both for a static pod of the control plane.
#
# An API server closes its PORT, and then waits for watches, which never end. So requests in flight get 2 s. Then its
# connections are closed, which lets it exit, and after 4 s it is killed. Source: docs/dev/decisions/0008; Kubernetes'
# service level objectives: requests for single objects take at most 1 s.
. ./cluster/facts/processes.sh
. ./cluster/facts/sockets.sh
# Source: Kubernetes' default `terminationGracePeriodSeconds`.
grace_s=30
# For components whose work no longer matters, because they are broken or etcd's data is about to be replaced. An API
# server without etcd keeps its port open, and an etcd leader waits 7 s for a successor. Its log is on disk before it
# responds, so it is safe to kill. Source: etcd 3.6, `TryTransferLeadershipOnShutdown`.
short_grace_s=4
is_up() {
  case $1 in
    pod) runs "$2" ;;
    unit) case $(systemctl show --property=ActiveState --value -- "$2") in inactive | failed) false ;; esac ;;
    process) [ -L "/proc/$2/exe" ] && readlink "/proc/$2/exe" > /dev/null ;;
  esac
}
still_up() ( for each in $2; do ! is_up "$1" "$each" || printf '%s ' "$each"; done )
signal_processes() (
  signal=$1; shift
  for process; do kill "-$signal" "$process" 2> /dev/null || true; done
)
terminate() (
  for each in $2; do
    case $1 in
      pod) signal_processes TERM $(pids_of "$each") ;;
      unit) systemctl stop --no-block -- "$each" ;;
      process) signal_processes TERM "$each" ;;
    esac
  done
)
force_stop() (
  for each in $2; do
    case $1 in
      pod) signal_processes KILL $(pids_of "$each") ;;
      unit) systemctl kill --signal=KILL -- "$each" 2> /dev/null || true ;;
      process) signal_processes KILL "$each" ;;
    esac
  done
)
# The counters are in quarters of a second. Connections stay open if a load balancer uses the same port.
await_stop() (
  left=$2 limit=$((4 * ${3:-$grace_s})) port=${4:-} waited=0 closed=0
  while left=$(still_up "$1" "$left") && [ -n "$left" ]; do
    # Give up 90 s after the kill.
    [ "$waited" -lt $((limit + 360)) ] || { echo "${left}did not stop" >&2; exit 6; }
    # `closed` is the time since the API server closed its port. `programs` prints the process IDs of a binary.
    if [ -n "$port" ] && ! process_listens "$port" $(programs kube-apiserver); then closed=$((closed + 1)); fi
    [ "$closed" -le 8 ] || listens "$port" || close_sockets "( sport = :$port )"
    if [ "$waited" -ge "$limit" ] || [ "$closed" -gt 16 ]; then force_stop "$1" "$left"; fi
    waited=$((waited + 1))
    sleep 0.25
  done
)
# `secure_port PROCESS` prints the port of an API server.
secure_port() { argument "$1" secure-port | grep . || echo 6443; }
stop_component() (
  port=
  [ "$1" != kube-apiserver ] || port=$(secure_port "$(pids_of "$1" | tail -n 1)")
  terminate pod "$1"
  await_stop pod "$1" "${2:-}" "$port"
)
