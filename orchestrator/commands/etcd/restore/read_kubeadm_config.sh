# Print the ConfigMap kubeadm-config as JSON, with this host's own kubeconfig. Print nothing if that fails.
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/own_api.sh
own_api --request-timeout=10s get --raw /api/v1/namespaces/kube-system/configmaps/kubeadm-config 2> /dev/null || true
