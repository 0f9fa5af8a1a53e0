# Start keepalived, and give it 8 s to take `address` back, unless that is empty.
# Source: RFC 3768, `Master_Down_Interval`: a backup takes over after three to four advertisements, one per second.
# Parameters: address
. ./maintenance/kubeadm/api_address/keepalived.sh
. ./maintenance/kubeadm/api_address/virtual_ip.sh
address=$1
start_keepalived || exit
for _ in ${address:+$(seq 16)}; do
  if holds_address "$address"; then break; fi
  sleep 0.5
done
