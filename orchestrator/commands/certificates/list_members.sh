# List etcd's members from its database file, which works without a running etcd. Free pages may contain former members.
# Source: etcd, `membership.Member`, which the bucket `members` has as JSON.
# $1 etcd's data directory
. ./cluster/facts/frame.sh
set -u
heading members
# Print `PEER_URL NAME` for each member.
LC_ALL=C grep -a -o -s '"peerURLs":\["[^"]*"\],"name":"[^"]*"' "$1/member/snap/db" |
  cut -d '"' -f 8,4 | tr '"' ' ' | sort -u | body
