# Half of the old data cannot be put back. `gone` says so until all of them are deleted.
. ./steps/etcd_data.sh; . ./etcd/flush_moves.sh
: > "$gone"; sync -d -- "$gone" "$(dirname -- "$gone")"
if [ -n "$target" ] && [ -e "$kept" ]; then
  if [ -n "$inside" ]; then find "$data" -mindepth 1 -delete; else rm -rf -- "$data"; fi
  rm -f -- "$kept"
fi
rm -rf -- "$before" "$after" "$stage" "$back" "$raw" "$kept.new" "$stamp"; rmdir -- "$aside" 2> /dev/null || true
flush_moves; rm -f -- "$gone"
