. ./maintenance/api_address/keepalived.sh
start_keepalived
