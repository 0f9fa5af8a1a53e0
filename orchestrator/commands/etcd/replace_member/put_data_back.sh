# Parameters: plan data target units
. ./maintenance/components/etcd_data.sh
. ./commands/etcd/flush_moves.sh
set -eu; umask 077
find_etcd_places "$@"; shift 4
require_stopped etcd
if [ -e "$before" ]; then
  if [ -z "$inside" ]; then
    [ ! -e "$data" ] || rmdir -- "$data"
    mv -- "$before" "$data"
  else
    rm -f -- "$before/moved"; move_entries "$before" "$data"; rmdir -- "$before"
  fi
fi
flush_moves
