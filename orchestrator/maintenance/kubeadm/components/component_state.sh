# Print the time since the boot, and the state of the units of Kubernetes and of the container runtimes, with
# the end of the log of each that has ever been restarted or is not running. Then the logs of exited static pods.
. ./cluster/facts/frame.sh
. ./cluster/facts/node_programs.sh
. ./cluster/facts/pod_logs.sh
. ./cluster/facts/services_unit.sh
set -u
describe_unit() {
  heading unit "$1" "$2"
  systemctl show --property=ActiveState,SubState,NRestarts,ExecMainStartTimestampMonotonic -- "$2" 2> /dev/null | body
  if [ "$(property "$2" SubState) $(property "$2" NRestarts)" != "running 0" ]; then
    heading log "$2"; journalctl --quiet --boot --unit="$2" --lines=300 --output=cat 2> /dev/null | cut -c -8000 | body
  fi
}
ask uptime cut -d ' ' -f 1 /proc/uptime
units=$(node_units)
printf '%s\n' "$units" | while read -r program unit _; do
  # A unit for a component that is a static pod is a leftover, such as that of the distribution's etcd package.
  [ -z "$unit" ] || [ -f "/etc/kubernetes/manifests/$program.yaml" ] || describe_unit "$program" "$unit"
done
# k3s and RKE2 have their own kubelet and runtime. Otherwise, a script may start the kubelet, so assume its usual name.
printf '%s\n' "$units" | grep -q -E '^(k3s|rke2) ' && exit 0
printf '%s\n' "$units" | grep -q '^kubelet ' || describe_unit kubelet kubelet
for runtime in containerd crio; do
  [ "$(property "$runtime" ActiveState)" = inactive ] || describe_unit "$runtime" "$runtime"
done
crash_logs etcd kube-apiserver kube-controller-manager kube-scheduler
