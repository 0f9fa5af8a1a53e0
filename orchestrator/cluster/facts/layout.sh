# Where things are on this host. `cluster/layouts.py` reads that once, and passes it to each script with these lines.
# `pki` is the certificate directory, `kubelet_env_files` a list. kubectl and kubeadm are on the PATH if they exist.
pki=${ORCHESTRATOR_HOST_PKI:-/etc/kubernetes/pki}
kubelet_config=${ORCHESTRATOR_HOST_KUBELET_CONFIG:-/var/lib/kubelet/config.yaml}
kubelet_env_files=${ORCHESTRATOR_HOST_KUBELET_ENV_FILES:-/var/lib/kubelet/kubeadm-flags.env /etc/default/kubelet /etc/sysconfig/kubelet}
containerd_config=${ORCHESTRATOR_HOST_CONTAINERD_CONFIG:-/etc/containerd/config.toml}
PATH=$PATH${ORCHESTRATOR_HOST_PATH:+:$ORCHESTRATOR_HOST_PATH}
