. ./maintenance/components/stop.sh
systemctl stop kubelet
stop_component kube-apiserver
