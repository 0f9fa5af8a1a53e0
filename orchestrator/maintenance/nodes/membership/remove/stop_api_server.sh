# Stop this host's API server. The kubelet stops first, because it would restart the static pods.
. ./maintenance/kubeadm/components/stop.sh
systemctl stop kubelet
# kube-vip must not compete for the API's address any more.
kube_vip=$(programs kube-vip)
terminate process "$kube_vip"
await_stop process "$kube_vip" "$short_grace_s"
stop_component kube-apiserver
