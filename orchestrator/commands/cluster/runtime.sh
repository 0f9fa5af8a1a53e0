# Manage containers without a kubelet. `find_runtime_client` sets `client` to the binary that reaches the runtime, or "".
# `running [NAMESPACE/POD]` prints the IDs of running containers, without the pod sandboxes. It fails if the
# runtime does not respond.
# `stop_container ID SECONDS` sends the stop signal of the image, and kills the container after that time.
# Source: kubeadm's packages do not depend on cri-tools since 1.32, so a host may have containerd's ctr alone.
# Source: kubelet, `newContainerLabels`. containerd's CRI plugin has the namespace `k8s.io`, and keeps `StopSignal` in
# the extension `io.cri-containerd.container.metadata`, which ctr prints in base64.
# Without a socket, as on a dedicated etcd host, ctr would wait 10 s for one.
ctr_k8s() { [ -S /run/containerd/containerd.sock ] && ctr --namespace k8s.io "$@"; }
# Source: cri-tools, `cmd/crictl/main.go`: the default timeout is 2 s, which a busy runtime can exceed.
crictl_ps() { crictl --timeout 10s ps -q "$@"; }
find_runtime_client() {
  client=
  if crictl_ps > /dev/null 2>&1; then client=crictl; elif ctr_k8s tasks ls > /dev/null 2>&1; then client=ctr; fi
}
running() (
  pod=${1:-}; namespace_label=io.kubernetes.pod.namespace name_label=io.kubernetes.pod.name
  case $client in
    crictl) crictl_ps ${pod:+--label "$namespace_label=${pod%/*}" --label "$name_label=${pod#*/}"} 2> /dev/null ;;
    ctr)
      filter='labels."io.cri-containerd.kind"==container'
      [ -z "$pod" ] || filter="$filter,labels.\"$namespace_label\"==\"${pod%/*}\",labels.\"$name_label\"==\"${pod#*/}\""
      tasks=$(ctr_k8s tasks ls) && containers=$(ctr_k8s containers ls -q "$filter") || exit
      # The IDs that are in both lists: they are running, and match the filter.
      { echo "$tasks" | awk '$3 == "RUNNING" { print $1 }'; echo "$containers"; } | sort | uniq -d ;;
  esac
)
stop_container() (
  if [ "$client" = crictl ]; then crictl stop --timeout "$2" "$1" > /dev/null; exit; fi
  process=$(ctr_k8s tasks ls | awk -v id="$1" '$1 == id { print $2 }')
  signal=$(ctr_k8s containers info "$1" | sed -n '/"io.cri-containerd.container.metadata"/,/}/s/.*"value": "\(.*\)".*/\1/p' |
    base64 -d | sed -n 's/.*"StopSignal":"\([^"]*\)".*/\1/p')
  ctr_k8s tasks kill --signal "${signal:-SIGTERM}" "$1"
  # `tail --pid` waits until the process has exited.
  timeout "$2" tail -s 0.1 --pid="$process" -f /dev/null || ctr_k8s tasks kill --all --signal SIGKILL "$1"
)
# `volume_mounts` prints where the kubelet has mounted volumes of storage systems, the newest first.
# Source: kubelet, `GetPodVolumeDir` and `getPodVolumeSubpathsDir`; `pkg/volume/csi`, `makeDeviceMountPath`.
volume_mounts() {
  pod_volumes='/pods/[^/]+/(volumes/kubernetes\.io~(csi|nfs|iscsi|fc)|volume-subpaths)/'
  awk '{ print $2 }' /proc/1/mounts | grep -E "$pod_volumes|/plugins/kubernetes\.io/(csi|iscsi|fc)/" | tac
}
