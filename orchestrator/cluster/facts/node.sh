# `describe_node` reports versions, manifests and processes. It sets `exe` to the binary of the running kubelet.
# `ask NAME COMMAND…` prints a section with a command's output.
. ./cluster/facts/binary_version.sh
. ./cluster/facts/frame.sh
. ./cluster/facts/processes.sh
. ./cluster/facts/kubeconfig.sh
. ./cluster/facts/layout.sh
. ./cluster/facts/manifest_values.sh
describe_node() {
  ask boot cat /proc/sys/kernel/random/boot_id
  ask os sh -c '. /etc/os-release; echo "$PRETTY_NAME"'
  ask architecture uname -m
  ask server kubeconfig_value /etc/kubernetes/kubelet.conf server
  heading kubeadm; report_version kubeadm version -o short
  heading kubelet; report_version kubelet --version
  pid=$(systemctl show kubelet --property=MainPID --value 2>/dev/null)
  if [ "${pid:-0}" != 0 ] && exe=$(readlink "/proc/$pid/exe"); then
    heading running "$exe"; report_version "/proc/$pid/exe" --version
    ask arguments tr '\0' '\n' < "/proc/$pid/cmdline"
  fi
  for file in /etc/kubernetes/manifests/*.yaml; do
    if [ -f "$file" ]; then heading manifest "$file"; body < "$file"; fi
  done
  for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
    # `services` and `pids_of` print process IDs: those outside of pods, and those of the static pod.
    [ -f "/etc/kubernetes/manifests/$name.yaml" ] || [ -z "$(services "$name")" ] || heading service "$name"
    manifest_values "$name" duplicate | while read -r file; do heading stray "$file"; done
    for pid in $(pids_of "$name"); do
      program=$(readlink "/proc/$pid/exe")
      heading component "$name" "$pid"; report_version "/proc/$pid/root$program" --version
    done
  done
}
