# Turn keepalived off permanently. A timer from a handover would start it again, so cancel that first.
. ./maintenance/kubeadm/api_address/keepalived.sh
cancel_timers
systemctl disable --now --quiet keepalived
