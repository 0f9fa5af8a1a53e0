# Data that was moved aside once stays there; data that appeared since then goes next to it. The new directory is
# empty, with the owner, mode and label of the old one.
# The sourced functions also read the variables that are set below. `units` has NAME=UNIT for each service.
# A mount point cannot be renamed, so its entries are moved. The file `moved` marks a complete move.
# Parameters: plan data target units
. ./maintenance/kubeadm/components/etcd_data.sh
. ./commands/etcd/flush_moves.sh
set -eu; umask 077
plan=$1 data=$2 target=$3 units=$4
old_data=$(old_data_path)
require_stopped etcd
destination=$old_data n=0
while [ -e "$destination" ] && { ! is_mount_point || [ -e "$destination/moved" ]; }; do
  n=$((n + 1)); destination=$old_data.$n
done
# A move that was interrupted has passed the check already.
[ -e "$destination" ] || require_etcd_data "$data"
if is_mount_point; then
  mkdir -p "$destination"; move_entries "$data" "$destination"; : > "$destination/moved"
elif [ -e "$data" ]; then
  mv -- "$data" "$destination"
fi
if [ ! -e "$data" ]; then
  make_parent; mkdir -m 700 "$data.new-$plan" 2> /dev/null || [ -d "$data.new-$plan" ]
  hand_over "$data.new-$plan" "$old_data"
  mv -- "$data.new-$plan" "$data"
fi
flush_moves "$data" "$destination"
