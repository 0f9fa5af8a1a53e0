. ./maintenance/api_address/keepalived.sh
cancel_timers
systemctl disable --now --quiet keepalived
