# How every command stops a component. KIND is `pod` for a static pod, `unit` or `process`, and TARGET its name or ID.
# `terminate KIND TARGET` asks it to exit. The kubelet must be stopped first, or it would restart a static pod.
# `await_stop KIND TARGET [SECONDS [PORT]]` waits until it has exited, and kills it after SECONDS.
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
signal_processes() (
  signal=$1; shift
  for process; do kill "-$signal" "$process" 2> /dev/null || true; done
)
is_up() {
  case $1 in
    pod) runs "$2" ;;
    unit) case $(systemctl show --property=ActiveState --value -- "$2") in inactive | failed) false ;; esac ;;
    process) [ -L "/proc/$2/exe" ] && readlink "/proc/$2/exe" > /dev/null ;;
  esac
}
terminate() {
  case $1 in
    pod) signal_processes TERM $(pids_of "$2") ;;
    unit) systemctl stop --no-block -- "$2" ;;
    process) signal_processes TERM "$2" ;;
  esac
}
force_stop() {
  case $1 in
    pod) signal_processes KILL $(pids_of "$2") ;;
    unit) systemctl kill --signal=KILL -- "$2" 2> /dev/null || true ;;
    process) signal_processes KILL "$2" ;;
  esac
}
# The counters are in quarters of a second.
await_stop() (
  limit=$((4 * ${3:-$grace_s})) port=${4:-} waited=0 closed=0
  while is_up "$1" "$2"; do
    [ "$waited" -lt $((limit + 360)) ] || { echo "$2 did not stop" >&2; exit 6; }
    if [ -n "$port" ] && ! listens "$port"; then closed=$((closed + 1)); fi
    [ "$closed" -le 8 ] || close_sockets "( sport = :$port )"
    if [ "$waited" -ge "$limit" ] || [ "$closed" -gt 16 ]; then force_stop "$1" "$2"; fi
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
