# Print the URL of the API server that this host's kubelet uses.
. ./cluster/facts/frame.sh
. ./cluster/facts/kubeconfig.sh
set -u
ask server kubeconfig_value /etc/kubernetes/kubelet.conf server
heading end
