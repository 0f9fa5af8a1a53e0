. ./maintenance/kubeadm/api_address/keepalived.sh
start_keepalived
