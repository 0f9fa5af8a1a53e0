# On a control plane node, print what a joining node needs to know, and whether its token and its Node exist.
# $1 the id of a token; $2 the name of a node
# `own_api` runs kubectl against this host's API server. layout.sh sets this host's paths, such as `$kubelet_config`.
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/frame.sh
. ./cluster/facts/own_api.sh
. ./maintenance/nodes/membership/add/package_of.sh
set -u
api() { own_api --request-timeout=10s "$@"; }
api get --raw /readyz > /dev/null 2>&1 || exit 0
# Source: kubeadm, `kubeadm join`: it reads the cluster's endpoint from this ConfigMap, which the token signs.
ask endpoint api -n kube-public get configmap cluster-info -o 'jsonpath={.data.kubeconfig}'
ask proxy api -n kube-system get configmap kube-proxy -o 'jsonpath={.data.kubeconfig\.conf}'
ask own-kubelet cat "$kubelet_config"
ask authority cat "$pki/ca.crt"
ask runtime package_of "$(command -v containerd)"
ask selinux getenforce
if systemctl is-active --quiet firewalld; then heading firewalld; fi
ask kubelets api -n kube-system get configmap kubelet-config -o 'jsonpath={.data.kubelet}'
ask token api -n kube-system get secret "bootstrap-token-$1" -o name
ask node api get node "$2" -o name
heading end
