# Print the Kubernetes files and processes that remain on this host, and the kubelet's state and configuration.
# Source: kubeadm 1.37, `resetConfigDir`: the files that `kubeadm reset` deletes. Of certificates, those in its default
# directory, also if that is a link as on Kubespray: another directory may contain files of others.
# layout.sh sets this host's paths, such as `$kubelet_config`.
. ./cluster/facts/frame.sh
. ./cluster/facts/processes.sh
. ./cluster/facts/layout.sh
set -u
set -- kubelet bootstrap-kubelet admin super-admin controller-manager scheduler
for name in "$@"; do
  [ ! -e "/etc/kubernetes/$name.conf" ] || heading left "/etc/kubernetes/$name.conf"
done
for file in /etc/kubernetes/manifests/* /etc/kubernetes/pki/* /etc/cni/net.d/*; do
  [ ! -e "$file" ] || heading left "$file"
done
for name in kube-apiserver kube-controller-manager kube-scheduler etcd; do ! runs "$name" || heading left "$name"; done
systemctl is-active --quiet kubelet || heading halted
command -v kubeadm > /dev/null || heading lacks kubeadm
for file in $kubelet_env_files; do ask kubelet-flags cat "$file"; done
for file in /var/lib/kubelet/instance-config.yaml "$kubelet_config"; do ask kubelet-config cat "$file"; done
heading end
