# Stop the components in `names`, and kill those that have not exited after `kill_after_s`.
# A static pod's manifest moves from `$pods`, the kubelet's directory, to `$aside`. `units` lists the components that
# are systemd services, which `hold` stops and keeps down. `static_among` is true if any of its names is a static pod.
# `by_kubelet` is `yes` if the kubelet stops static pods, and `no` if this script has to.
# If etcd is a static pod here, the kubelet is started again when etcd has stopped, too, which is the next step.
# Parameters: plan data target units by_kubelet kill_after_s names...
. ./maintenance/kubeadm/components/etcd_data.sh
. ./maintenance/kubeadm/components/stop.sh
set -eu; umask 077
plan=$1 units=$4 by_kubelet=$5 kill_after_s=$6
shift 6
aside=$(aside_path "$plan")
if static_among "$@"; then
  # shellcheck disable=SC2174  # the parent directory exists
  mkdir -p -m 700 "$aside"
  [ "$by_kubelet" = yes ] || stop_kubelet
fi
stopping_pods='' stopping_units=''
for name in "$@"; do
  if static_among "$name"; then
    stopping_pods="$stopping_pods $name"
    [ ! -f "$pods/$name.yaml" ] || mv -- "$pods/$name.yaml" "$aside/$name.yaml"
  else
    stopping_units="$stopping_units $(unit_of "$name")"
    hold "$name"
  fi
done
[ "$by_kubelet" = yes ] || terminate pod "$stopping_pods"
await_stop pod "$stopping_pods" "$kill_after_s"
await_stop unit "$stopping_units" "$kill_after_s"
# `stop_kubelet` sets an EXIT trap that starts the kubelet again. Cancel it if etcd's static pod has yet to stop.
case " $* " in *" etcd "*) ;; *) [ ! -f "$pods/etcd.yaml" ] || trap - EXIT ;; esac
