# Record for restart.sh: $1 `ADDRESS:PORT` of the API server that receives this one's new connections during the
# restart, or ""; $2 the site's static pods that read a certificate, each as `NAMESPACE_NAME`.
# Parameters: peer site_pods
. ./commands/certificates/paths.sh
# The marker file `pending` (see paths.sh) only exists while a restart is due.
[ ! -e "$pending" ] || printf '%s\n' "$1" "$2" > "$pending"
