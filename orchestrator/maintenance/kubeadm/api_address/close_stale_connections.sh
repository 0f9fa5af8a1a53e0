# Parameters: address
. ./maintenance/kubeadm/api_address/virtual_ip.sh
close_stale_connections "$1"
