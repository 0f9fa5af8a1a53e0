# $1 etcd's current data directory; $2 the new one. Both may refer to the same directory.
. ./cluster/facts/frame.sh
set -u
then=$2
# shellcheck disable=SC3013  # dash, bash and busybox have -ef
if [ -n "$then" ] && [ "$1" != "$then" ] && [ ! "$1" -ef "$then" ]; then
  heading other "$then"
  if [ -f "$then/member/snap/db" ]; then date -u -r "$then/member/snap/db" '+%Y-%m-%d %H:%M UTC' | body; fi
fi
