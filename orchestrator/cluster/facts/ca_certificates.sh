# The SHA-256 of each CA that this host's kubelet may trust, one per line.
# Source: kubeadm writes `ca.crt` on each node. k3s, `pkg/agent/config`: so do k3s and RKE2, as `agent/server-ca.crt`.
# Elsewhere it is in the kubelet's kubeconfig. Right after a boot, only the unit has the path of that file.
. ./cluster/facts/node_programs.sh
. ./cluster/facts/kubeconfig.sh
. ./cluster/facts/services_unit.sh
sha256sum /etc/kubernetes/pki/ca.crt
# `find_rancher` succeeds on k3s and RKE2, and sets `rancher_data` to their data directory.
if find_rancher; then
  sha256sum "$rancher_data/agent/server-ca.crt"
elif unit=$(unit_of kubelet) && [ -n "$unit" ]; then
  file=$(argument "$(process_of kubelet)" kubeconfig)
  [ -n "$file" ] || file=$(unit_env_and_args "$unit" | flags_of kubelet | sed -n 's/^kubeconfig=//p' | tail -n 1)
  if kubeconfig_pem "$file" certificate-authority | grep -q .; then
    kubeconfig_pem "$file" certificate-authority | sha256sum
  fi
fi
