# Partly deleted data cannot be put back. The file `$gone` marks that state until the deletion is complete.
# Parameters: plan data target units
. ./maintenance/components/etcd_data.sh
. ./commands/etcd/flush_moves.sh
set -eu; umask 077
find_etcd_places "$@"; shift 4
: > "$gone"; sync -d -- "$gone" "$(dirname -- "$gone")"
if [ -n "$target" ] && [ -e "$kept" ]; then
  if [ -n "$inside" ]; then find "$data" -mindepth 1 -delete; else rm -rf -- "$data"; fi
  rm -f -- "$kept"
fi
rm -rf -- "$before" "$after" "$stage" "$back" "$raw" "$kept.new" "$stamp"; rmdir -- "$aside" 2> /dev/null || true
flush_moves; rm -f -- "$gone"
