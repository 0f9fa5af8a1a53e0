# Restart the kubelet, and the static pods that read certificates. $1 the address of the `kubernetes` Service, or "";
# $2 seconds that they have to stay up before the next host may follow; $3 `spare` if etcd keeps running.
# The file `$pending` exists while a restart is due. note_peer.sh has written two lines to it: the API server that gets
# this host's new connections meanwhile (the "detour"), and the static pods that the site has added to kubeadm's.
# From the included scripts: `pods` is the manifest directory; `address` and `port` are those of the host's API server
# (a worker has no address); `grace_s` is the time to stop a component, and `short_grace_s` that for a broken one.
# The processes are terminated while the kubelet is stopped. A starting kubelet runs them again immediately, without a
# back-off, and even without an API server.
# Parameters: service steady_s spare_etcd?
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/ask_api.sh
. ./maintenance/kubeadm/components/kubelet.sh
. ./commands/certificates/paths.sh
. ./maintenance/kubeadm/components/detour.sh
. ./cluster/facts/pod_logs.sh
. ./maintenance/kubeadm/components/stop.sh
set -u
lock_certificates
[ -e "$pending" ] || exit 0

{ read -r peer; read -r site_pods; } < "$pending"

# The processes of the site's static pods, such as kube-vip. Source: see processes.sh.
other_static_pods() {
  for name in $site_pods; do
    for pod in /var/log/pods/"$name"-*_*; do
      # The directory's name ends with the pod's UID. That of a static pod is a hash, without dashes.
      case ${pod##*_} in *[!0-9a-f]*) continue ;; esac
      grep -l -s "pod${pod##*_}" /proc/[0-9]*/cgroup | cut -d / -f 3 | while read -r process; do
        grep -q -s -x pause "/proc/$process/comm" || echo "$process"
      done
    done
  done
}
# Succeed if all restarted components work. Otherwise, set `problem`.
is_back() {
  problem="the kubelet is not running; see journalctl -u kubelet"
  systemctl is-active --quiet kubelet || return
  [ -n "$address" ] || return 0
  for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
    [ -f "$pods/$name.yaml" ] && ! runs "$name" || continue
    problem=$(last_log_line "$name")
    problem="$name is not running: ${problem:-see crictl ps -a --name $name}"
    return 1
  done
  problem=$(api get --raw /readyz) || {
    failing=$(failing_checks "$problem")
    if [ -n "$failing" ]; then problem="the API server is not ready (failing: $failing)"
    else problem="the API server is not ready: $(echo "$problem" | tail -n 1 | cut -c -200)"; fi
    return 1
  }
}

at_exit 'start_kubelet; [ -z "$address" ] || end_detour'
steady=$2 stop_timeout_s=$grace_s
if [ -n "$address" ]; then
  api get --raw /readyz > /dev/null || stop_timeout_s=$short_grace_s
  end_detour
  if [ -n "$peer" ] && detour "${port:-6443}" "$1" "$peer"; then
    steady=1; sleep 1  # for the requests that have just arrived
  elif [ -n "$peer" ]; then
    end_detour; echo "no detour: iptables rejected the rules"
  fi
fi
systemctl stop kubelet || exit
# These come first: kube-vip hands its address over through the API server.
others=$(other_static_pods)
terminate process "$others"
await_stop process "$others" "$stop_timeout_s"
for name in kube-controller-manager kube-scheduler kube-apiserver; do stop_component "$name" "$stop_timeout_s"; done
[ -n "${3:-}" ] || stop_component etcd "$stop_timeout_s"
start_kubelet
# Wait up to four minutes, until the components have been up for `steady` seconds without a break.
end=$(($(date +%s) + 240)) since=
while :; do
  now=$(date +%s)
  if is_back; then since=${since:-$now}; else since=; fi
  [ -z "$since" ] || [ $((now - since)) -lt "$steady" ] || break
  [ "$now" -lt "$end" ] || { echo "$problem" >&2; exit 6; }
  sleep 1
done
[ -z "$address" ] || end_detour
rm -f "$pending"
