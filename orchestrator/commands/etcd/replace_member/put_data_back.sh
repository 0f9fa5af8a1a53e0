. ./maintenance/components/etcd_data.sh; . ./commands/etcd/flush_moves.sh
none etcd
if [ -e "$before" ]; then
  if [ -z "$inside" ]; then
    [ ! -e "$data" ] || rmdir -- "$data"
    mv -- "$before" "$data"
  else
    rm -f -- "$before/moved"; over "$before" "$data"; rmdir -- "$before"
  fi
fi
flush_moves
