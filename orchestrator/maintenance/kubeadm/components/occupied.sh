# `occupied DATA PORT…` prints evidence that a machine is or was a node: manifests, certificates, an etcd member in the
# directory DATA, and processes that listen on these ports or on control plane ports. Source: the kubeadm and kubelet
# packages leave empty directories, and `kubeadm reset` empties them.
. ./cluster/facts/paths.sh
. ./cluster/facts/sockets.sh
occupied() {
  # `$pods` is the kubelet's manifest directory.
  for file in "$pods"/*.yaml /etc/kubernetes/*.conf; do [ ! -e "$file" ] || echo "$file"; done
  [ ! -e /etc/kubernetes/pki ] || find /etc/kubernetes/pki -type f | sed 1q
  [ ! -e "$1/member" ] || echo "$1/member"
  [ ! -e /var/lib/kubelet/pki/kubelet-client-current.pem ] || echo /var/lib/kubelet/pki/kubelet-client-current.pem
  shift
  for port in $(printf '%s\n' 2379 2380 6443 "$@" | sort -nu); do
    ! listens "$port" || echo "a process that listens on port $port"
  done
}
