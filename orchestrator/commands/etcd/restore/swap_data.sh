# Put the restored data in place. With a target, the old data stays where it is, and etcd gets the new manifest that the
# step has written to the plan's directory.
# Files that are newer than the stamp were written by an etcd that ran on the restored data.
# Variables:
#   aside          where the plan keeps manifests that must not run
#   state          orchestrator's directory on the host
#   target         a new data directory, or "" to use `data`
#   old_manifest   etcd.yaml from before a restore into a target
# The sourced functions also read the variables that are set below. `units` has NAME=UNIT for each service.
# A mount point cannot be renamed, so its entries are moved. The file `moved` marks a complete move.
# Parameters: plan data target units
. ./maintenance/kubeadm/components/etcd_data.sh
. ./commands/etcd/flush_moves.sh
set -eu; umask 077
plan=$1 data=$2 target=$3 units=$4
aside=$(aside_path "$plan")
staged_data=$(staged_data_path)
old_data=$(old_data_path)
old_manifest=$(old_manifest_path)
swap_stamp=$(swap_stamp_path)
require_stopped etcd kube-apiserver
[ -n "$target" ] || [ -e "$old_data" ] || require_etcd_data "$data"
[ -e "$swap_stamp" ] || : > "$swap_stamp"
if [ ! -e "$staged_data/ready" ] && [ ! -e "$old_data" ] && [ ! -e "$old_manifest" ]; then
  echo "nothing was restored at $staged_data" >&2; exit 7
fi
if [ -n "$target" ]; then
  if [ ! -e "$old_manifest" ]; then
    [ ! -e "$target" ] || { echo "$target already exists" >&2; exit 9; }
    cp -p -- "$aside/etcd.yaml" "$old_manifest.new"; sync -d -- "$old_manifest.new"
    mv -- "$old_manifest.new" "$old_manifest"
  fi
  [ -e "$target" ] || { rm -f -- "$staged_data/ready"; mv -- "$staged_data" "$target"; }
  cp -- "$state/$plan/etcd.yaml" "$old_manifest.new"
  chmod --reference="$old_manifest" "$old_manifest.new"; sync -d -- "$old_manifest.new"
  mv -- "$old_manifest.new" "$aside/etcd.yaml"
elif ! is_mount_point; then
  # If the data was deleted, nothing has recreated a service's directory.
  [ -e "$old_data" ] || { [ -e "$data" ] || mkdir -- "$data"; mv -- "$data" "$old_data"; }
  [ -e "$data" ] || { rm -f -- "$staged_data/ready"; mv -- "$staged_data" "$data"; }
else
  mkdir -p "$old_data"
  [ -e "$old_data/moved" ] || { move_entries "$data" "$old_data"; : > "$old_data/moved"; }
  if [ -e "$staged_data" ]; then move_entries "$staged_data" "$data"; rm -rf -- "$staged_data"; fi
fi
flush_moves "$data" "$target" "$old_data" "$aside"
