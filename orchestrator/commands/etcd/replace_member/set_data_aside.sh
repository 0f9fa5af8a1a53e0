# Data that was moved aside once stays there; data that appeared since then goes next to it. The new directory is
# empty, with the owner, mode and label of the old one.
# Parameters: plan data target units
. ./maintenance/components/etcd_data.sh
. ./commands/etcd/flush_moves.sh
set -eu; umask 077
find_etcd_places "$@"; shift 4
require_stopped etcd
target=$before n=0
while [ -e "$target" ] && { [ -z "$inside" ] || [ -e "$target/moved" ]; }; do n=$((n + 1)); target=$before.$n; done
if [ -n "$inside" ]; then
  mkdir -p "$target"; move_entries "$data" "$target"; : > "$target/moved"
elif [ -e "$data" ]; then
  mv -- "$data" "$target"
fi
if [ ! -e "$data" ]; then
  make_parent; mkdir -m 700 "$data.new-$plan" 2> /dev/null || [ -d "$data.new-$plan" ]
  hand_over "$data.new-$plan" "$before"
  mv -- "$data.new-$plan" "$data"
fi
flush_moves
