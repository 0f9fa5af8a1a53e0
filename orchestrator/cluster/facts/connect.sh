# $@ ADDRESS PORT of each connection. All are tried at once, so each prints its section in one piece.
. ./cluster/facts/frame.sh
. ./cluster/facts/connections.sh
set -u
connect() { printf '@@connection %s %s\n %s\n' "$1" "$2" "$(tcp_error "$1" "$2" 3)"; }
if command -v bash > /dev/null; then
  while [ $# -ge 2 ]; do connect "$1" "$2" & shift 2; done
  wait
fi
