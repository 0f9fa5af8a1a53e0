# If the new data directory differs from the current one, print it, and when its database was last written.
# $1 etcd's current data directory; $2 the new one. Both may refer to the same directory.
. ./cluster/facts/frame.sh
set -u
new_dir=$2
# shellcheck disable=SC3013  # dash, bash and busybox have -ef
if [ -n "$new_dir" ] && [ "$1" != "$new_dir" ] && [ ! "$1" -ef "$new_dir" ]; then
  heading other "$new_dir"
  if [ -f "$new_dir/member/snap/db" ]; then date -u -r "$new_dir/member/snap/db" '+%Y-%m-%d %H:%M UTC' | body; fi
fi
