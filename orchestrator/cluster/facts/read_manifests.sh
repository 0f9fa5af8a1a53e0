# Print the files that the kubelet reads as static pods, and the manifests that a run has moved aside.
# With `moved` as $1, also print the files that may be a control plane manifest which somebody moved away to stop its
# component. The kubelet runs a manifest as root, so a file that another user could have written does not count.
# Source: kubelet 1.36, `pkg/kubelet/config/file.go`: the kubelet reads each file whose name does not begin with a dot,
# and no subdirectories. kubeadm keeps the manifests of earlier versions in /etc/kubernetes/tmp.
. ./cluster/facts/frame.sh
. ./cluster/facts/paths.sh
set -u
# `print_file SECTION PATH`. The limit is for archives and snapshots that were saved among the manifests.
print_file() {
  [ -f "$2" ] || return 0
  heading "$1" "$2"; head -c 1048576 -- "$2" 2> /dev/null | body
}
# paths.sh sets `pods` to the kubelet's manifest directory.
for file in "$pods"/*; do print_file pod "$file"; done
for file in /etc/kubernetes/orchestrator-*/*.yaml; do print_file aside "$file"; done
if [ "${1:-}" = moved ]; then
  for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
    [ ! -f "$pods/$name.yaml" ] || continue
    # `etcd.yaml.*-restore-*` are the copies that `etcd restore` keeps.
    find /etc/kubernetes /root /home/* /opt /tmp /var/tmp -maxdepth 2 -type f -user "$(id -u)" ! -perm /022 \
      '(' -name "$name.yaml*" -o -name ".$name.yaml*" ')' ! -path '/etc/kubernetes/tmp/*' \
      ! -path '/etc/kubernetes/etcd.yaml.*-restore-*' ! -path '*[[:space:]]*' 2> /dev/null |
      while read -r file; do print_file "moved-$name" "$file"; done
  done
fi
