# $1 whether to use the copy of the old data with a raised revision: yes or no; $2 whether etcd ran on the restored
# data: yes or no
# If the raised copy is used, the unchanged old data stays next to it. Each move is recognized by what it leaves behind:
# the copy exists until it is in place. Data that etcd has run on is kept, whoever started etcd. Data that is only a copy
# of the snapshot becomes the staged copy again, and is deleted.
# Parameters: plan data target units raised served
. ./maintenance/components/etcd_data.sh
. ./commands/etcd/flush_moves.sh
set -eu; umask 077
find_etcd_places "$@"; shift 4
raised=$1 served=$2
# If the data was not swapped yet, only the restored copy is deleted.
if [ -e "$kept" ] || [ -e "$before" ]; then require_stopped etcd kube-apiserver; fi
if [ "$served" = no ] && [ -e "$stamp" ] && [ -z "$(find "${target:-$data}/member" -newer "$stamp" 2> /dev/null)" ]
then out=$stage; else out=$after; fi
in_place() {
  rm -f -- "$back/ready"
  if [ -n "$inside" ]; then move_entries "$back" "$data"; rmdir -- "$back"; else mv -- "$back" "$data"; fi
}
if [ -n "$target" ]; then
  if [ -e "$kept" ]; then
    # shellcheck disable=SC2174  # the parent directory exists
    mkdir -p -m 700 "$aside"
    cp -p -- "$kept" "$kept.new"; sync -d -- "$kept.new"; mv -- "$kept.new" "$aside/etcd.yaml"
    [ ! -e "$target" ] || { rm -rf -- "$out"; mv -- "$target" "$out"; }
    if [ "$raised" = yes ] && [ -e "$back" ]; then
      if [ -z "$inside" ]; then [ -e "$raw" ] || mv -- "$data" "$raw"; else
        mkdir -p "$raw"; [ -e "$raw/moved" ] || { move_entries "$data" "$raw"; : > "$raw/moved"; }
      fi
      in_place
    fi
    rm -f -- "$kept"
  fi
elif [ -e "$before" ]; then
  if [ -z "$inside" ]; then
    if [ "$raised" != yes ] || [ -e "$back" ]; then
      [ ! -e "$data" ] || { rm -rf -- "$out"; mv -- "$data" "$out"; }
    fi
  elif [ -e "$before/moved" ]; then
    mkdir -p "$out"; move_entries "$data" "$out"; rm -f -- "$before/moved"
  fi
  if [ "$raised" = yes ]; then
    [ ! -e "$back" ] || in_place
    mv -- "$before" "$raw"
  elif [ -z "$inside" ]; then mv -- "$before" "$data"; else move_entries "$before" "$data"; rmdir -- "$before"; fi
fi
rm -rf -- "$stage" "$kept.new" "$stamp"; rmdir -- "$aside" 2> /dev/null || true
flush_moves
