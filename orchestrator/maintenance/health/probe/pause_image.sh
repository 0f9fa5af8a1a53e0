# Print the image with which the runtime starts pod sandboxes. A node that runs pods has it.
# $1 the runtime, as the Node object reports it
# Source: k3s, `pkg/agent/containerd`: k3s and RKE2 generate this file. crio.conf(5): `pause_image`.
. ./cluster/facts/frame.sh
. ./cluster/facts/node_programs.sh
. ./maintenance/kubeadm/packages/containerd.sh
set -u
for name in bash nsenter; do command -v "$name" > /dev/null || heading lacks "$name"; done
heading image
# `find_rancher` sets `$rancher_data`, the data directory of k3s or RKE2.
case $1 in
  containerd:*-k3s*) find_rancher && first_setting 'sandbox(_image)?' < "$rancher_data/agent/etc/containerd/config.toml" ;;
  containerd:*) containerd_setting 'sandbox(_image)?' ;;
  cri-o:*) crio status config | first_setting pause_image ;;
esac 2> /dev/null | body
