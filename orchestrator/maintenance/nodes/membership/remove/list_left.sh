# Print the Kubernetes files and processes that remain on this host, and the kubelet's state and configuration.
# Also print what a reset leaves alone: the networks of other container engines, and the kubeconfigs of users.
# Source: kubeadm 1.37, `resetConfigDir`: the files that `kubeadm reset` deletes. Of certificates, those in its default
# directory, also if that is a link as on Kubespray: another directory may contain files of others.
# layout.sh sets this host's paths, such as `$kubelet_config`.
. ./cluster/facts/frame.sh
. ./cluster/facts/processes.sh
. ./cluster/facts/layout.sh
. ./maintenance/nodes/membership/cni.sh
set -u
set -- kubelet bootstrap-kubelet admin super-admin controller-manager scheduler
for name in "$@"; do
  [ ! -e "/etc/kubernetes/$name.conf" ] || heading left "/etc/kubernetes/$name.conf"
done
for file in /etc/kubernetes/manifests/* /etc/kubernetes/pki/*; do
  [ ! -e "$file" ] || heading left "$file"
done
for file in /etc/cni/net.d/*; do
  if is_other_network "$file"; then heading other-network "$file"; elif [ -e "$file" ]; then heading left "$file"; fi
done
# A directory service, or the server of a home directory, may not respond.
timeout -s KILL 3 getent passwd | cut -d: -f6 | sort -u | sed 's|$|/.kube/config|' | tr '\n' '\0' \
  | timeout -s KILL 6 xargs -0 -r ls -d -- 2> /dev/null | while read -r file; do heading user-kubeconfig "$file"; done
for name in kube-apiserver kube-controller-manager kube-scheduler etcd; do ! runs "$name" || heading left "$name"; done
systemctl is-active --quiet kubelet || heading halted
command -v kubeadm > /dev/null || heading lacks kubeadm
for file in $kubelet_env_files; do ask kubelet-flags cat "$file"; done
for file in /var/lib/kubelet/instance-config.yaml "$kubelet_config"; do ask kubelet-config cat "$file"; done
heading end
