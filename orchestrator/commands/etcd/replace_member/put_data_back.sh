# Variables:
#   aside          where the plan keeps manifests that must not run
#   target         a new data directory, or "" to use `data`
# The sourced functions also read the variables that are set below. `units` has NAME=UNIT for each service.
# A mount point cannot be renamed, so its entries are moved. The file `moved` marks a complete move.
# Parameters: plan data target units
. ./maintenance/kubeadm/components/etcd_data.sh
. ./commands/etcd/flush_moves.sh
set -eu; umask 077
plan=$1 data=$2 target=$3 units=$4
aside=$(aside_path "$plan")
old_data=$(old_data_path)
require_stopped etcd
if [ -e "$old_data" ]; then
  if ! is_mount_point; then
    [ ! -e "$data" ] || rmdir -- "$data"
    mv -- "$old_data" "$data"
  else
    rm -f -- "$old_data/moved"; move_entries "$old_data" "$data"; rmdir -- "$old_data"
  fi
fi
flush_moves "$data" "$target" "$old_data" "$aside"
