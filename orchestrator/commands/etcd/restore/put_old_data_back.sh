# Undo the swap. `raised` says whether to use the copy of the old data with a raised revision, and `served` whether etcd
# ran on the restored data. Both are `yes` or `no`.
# If the raised copy is used, the unchanged old data stays next to it. Each move is recognized by what it leaves behind:
# the copy exists until it is in place. Data that etcd has run on is kept, whoever started etcd. Data that is only a copy
# of the snapshot becomes the staged copy again, and is deleted.
# Variables:
#   aside          where the plan keeps manifests that must not run
#   target         a new data directory, or "" to use `data`
#   bumped_copy    a copy of the old data with a higher revision
#   original_data  the old data, after an undo has used that copy
#   discarded_data the restored data, after an undo
#   old_manifest   etcd.yaml from before a restore into a target
# The sourced functions also read the variables that are set below. `units` has NAME=UNIT for each service.
# A mount point cannot be renamed, so its entries are moved. The file `moved` marks a complete move.
# Parameters: plan data target units raised served
. ./maintenance/kubeadm/components/etcd_data.sh
. ./commands/etcd/flush_moves.sh
set -eu; umask 077
plan=$1 data=$2 target=$3 units=$4 raised=$5 served=$6
aside=$(aside_path "$plan")
staged_data=$(staged_data_path)
old_data=$(old_data_path)
old_manifest=$(old_manifest_path)
bumped_copy=$(bumped_copy_path)
original_data=$(original_data_path)
discarded_data=$(discarded_data_path)
swap_stamp=$(swap_stamp_path)
# If the data was not swapped yet, only the restored copy is deleted.
if [ -e "$old_manifest" ] || [ -e "$old_data" ]; then require_stopped etcd kube-apiserver; fi
written_since_swap() { [ -n "$(find "${target:-$data}/member" -newer "$swap_stamp" 2> /dev/null)" ]; }
# Where the restored data goes.
if [ "$served" = no ] && [ -e "$swap_stamp" ] && ! written_since_swap; then
  destination=$staged_data
else
  destination=$discarded_data
fi
use_bumped_copy() {
  rm -f -- "$bumped_copy/ready"
  if is_mount_point; then
    move_entries "$bumped_copy" "$data"; rmdir -- "$bumped_copy"
  else
    mv -- "$bumped_copy" "$data"
  fi
}
if [ -n "$target" ]; then
  if [ -e "$old_manifest" ]; then
    # shellcheck disable=SC2174  # the parent directory exists
    mkdir -p -m 700 "$aside"
    cp -p -- "$old_manifest" "$old_manifest.new"; sync -d -- "$old_manifest.new"
    mv -- "$old_manifest.new" "$aside/etcd.yaml"
    [ ! -e "$target" ] || { rm -rf -- "$destination"; mv -- "$target" "$destination"; }
    if [ "$raised" = yes ] && [ -e "$bumped_copy" ]; then
      if ! is_mount_point; then
        [ -e "$original_data" ] || mv -- "$data" "$original_data"
      else
        mkdir -p "$original_data"
        [ -e "$original_data/moved" ] || { move_entries "$data" "$original_data"; : > "$original_data/moved"; }
      fi
      use_bumped_copy
    fi
    rm -f -- "$old_manifest"
  fi
elif [ -e "$old_data" ]; then
  if ! is_mount_point; then
    if [ "$raised" != yes ] || [ -e "$bumped_copy" ]; then
      [ ! -e "$data" ] || { rm -rf -- "$destination"; mv -- "$data" "$destination"; }
    fi
  elif [ -e "$old_data/moved" ]; then
    mkdir -p "$destination"; move_entries "$data" "$destination"; rm -f -- "$old_data/moved"
  fi
  if [ "$raised" = yes ]; then
    [ ! -e "$bumped_copy" ] || use_bumped_copy
    mv -- "$old_data" "$original_data"
  elif ! is_mount_point; then
    mv -- "$old_data" "$data"
  else
    move_entries "$old_data" "$data"; rmdir -- "$old_data"
  fi
fi
rm -rf -- "$staged_data" "$old_manifest.new" "$swap_stamp"; rmdir -- "$aside" 2> /dev/null || true
flush_moves "$data" "$target" "$old_data" "$discarded_data" "$original_data" "$aside"
