# Files that are newer than the stamp were written by an etcd that ran on the restored data.
# Parameters: plan data target units
. ./maintenance/components/etcd_data.sh
. ./commands/etcd/flush_moves.sh
set -eu; umask 077
find_etcd_places "$@"; shift 4
require_stopped etcd kube-apiserver
[ -e "$stamp" ] || : > "$stamp"
[ -z "$target" ] || before=$kept
[ -e "$stage/ready" ] || [ -e "$before" ] || { echo "nothing was restored at $stage" >&2; exit 7; }
if [ -n "$target" ]; then
  if [ ! -e "$kept" ]; then
    [ ! -e "$target" ] || { echo "$target already exists" >&2; exit 9; }
    cp -p -- "$aside/etcd.yaml" "$kept.new"; sync -d -- "$kept.new"; mv -- "$kept.new" "$kept"
  fi
  [ -e "$target" ] || { rm -f -- "$stage/ready"; mv -- "$stage" "$target"; }
  with_new_directory "$kept" > "$kept.new" || { echo "etcd.yaml does not use $data as kubeadm does" >&2; exit 8; }
  chmod --reference="$kept" "$kept.new"; sync -d -- "$kept.new"; mv -- "$kept.new" "$aside/etcd.yaml"
elif [ -z "$inside" ]; then
  # If the data was deleted, nothing has recreated a service's directory.
  [ -e "$before" ] || { [ -e "$data" ] || mkdir -- "$data"; mv -- "$data" "$before"; }
  [ -e "$data" ] || { rm -f -- "$stage/ready"; mv -- "$stage" "$data"; }
else
  mkdir -p "$before"
  [ -e "$before/moved" ] || { move_entries "$data" "$before"; : > "$before/moved"; }
  if [ -e "$stage" ]; then move_entries "$stage" "$data"; rm -rf -- "$stage"; fi
fi
flush_moves
