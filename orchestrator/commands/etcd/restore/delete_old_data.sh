# Partly deleted data cannot be put back. The file `$deletion_mark` marks that state until the deletion is complete.
# Variables:
#   aside          where the plan keeps manifests that must not run
#   target         a new data directory, or "" to use `data`
#   bumped_copy    a copy of the old data with a higher revision
#   original_data  the old data, after an undo has used that copy
#   discarded_data the restored data, after an undo
#   old_manifest   etcd.yaml from before a restore into a target
# The sourced functions also read the variables that are set below. `units` has NAME=UNIT for each service.
# Parameters: plan data target units
. ./maintenance/kubeadm/components/etcd_data.sh
. ./commands/etcd/flush_moves.sh
set -eu; umask 077
plan=$1 data=$2 target=$3 units=$4
aside=$(aside_path "$plan")
staged_data=$(staged_data_path)
old_data=$(old_data_path)
old_manifest=$(old_manifest_path)
bumped_copy=$(bumped_copy_path)
original_data=$(original_data_path)
discarded_data=$(discarded_data_path)
swap_stamp=$(swap_stamp_path)
deletion_mark=$(deletion_mark_path)
if [ -z "$target" ]; then require_etcd_data "$old_data"; elif [ -e "$old_manifest" ]; then require_etcd_data "$data"; fi
: > "$deletion_mark"; sync -d -- "$deletion_mark" "$(dirname -- "$deletion_mark")"
if [ -n "$target" ] && [ -e "$old_manifest" ]; then
  delete_etcd_data "$data"
  rm -f -- "$old_manifest"
fi
delete_etcd_data "$old_data"
rm -rf -- "$discarded_data" "$staged_data" "$bumped_copy" "$original_data" "$old_manifest.new" "$swap_stamp"
rmdir -- "$aside" 2> /dev/null || true
flush_moves "$data" "$target" "$old_data" "$aside"
rm -f -- "$deletion_mark"
