. ./cluster/facts/frame.sh; . ./cluster/facts/processes.sh; . ./cluster/facts/layout.sh
ask boot cat /proc/sys/kernel/random/boot_id
ask left ls /var/lib/orchestrator
ask os sh -c '. /etc/os-release; echo "$PRETTY_NAME"'
ask architecture uname -m
ask server sed -n 's/^ *server: *//p' /etc/kubernetes/kubelet.conf
ask kubeadm kubeadm version -o short
ask kubelet kubelet --version
pid=$(systemctl show kubelet --property=MainPID --value 2>/dev/null)
if [ "${pid:-0}" != 0 ] && exe=$(readlink "/proc/$pid/exe"); then
  head running "$exe"; "/proc/$pid/exe" --version 2>/dev/null | body
  ask arguments tr '\0' '\n' < "/proc/$pid/cmdline"
fi
. ./programs/installed.sh
for file in /etc/kubernetes/manifests/*.yaml; do
  if [ -f "$file" ]; then head manifest "$file"; body < "$file"; fi
done
# Other files in the directory with a second pod of a control plane component.
# Source: kubelet 1.36, `pkg/kubelet/config/file.go`: the kubelet reads each file whose name does not begin with a dot,
# and no subdirectories. It runs one of two pods with the same name. The pod's name is indented by two spaces, the names
# of containers by more.
for file in /etc/kubernetes/manifests/*; do
  case ${file##*/} in
    etcd.yaml | kube-apiserver.yaml | kube-controller-manager.yaml | kube-scheduler.yaml) continue ;;
  esac
  if [ -f "$file" ] && grep -q -s -E \
    '^(  |.*[{,] *")name"?: *"?(etcd|kube-(apiserver|controller-manager|scheduler))"?([ ,}]|$)' "$file"
  then head stray "$file"; fi
done
for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
  [ -f "/etc/kubernetes/manifests/$name.yaml" ] || [ -z "$(services "$name")" ] || head service "$name"
  for pid in $(pids_of "$name"); do
    program=$(readlink "/proc/$pid/exe")
    head component "$name" "$pid"; "/proc/$pid/root$program" --version 2>/dev/null | body
  done
done
