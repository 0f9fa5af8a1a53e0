# List etcd's members from its database file, which works without a running etcd. Free pages may contain former members.
# Source: etcd, `membership.Member`, which the bucket `members` has as JSON.
. ./cluster/facts/frame.sh
. ./cluster/facts/data_of.sh
. ./commands/certificates/places.sh
set -u
heading members
[ ! -f "$pods/etcd.yaml" ] || LC_ALL=C grep -a -o -s '"peerURLs":\["[^"]*"\],"name":"[^"]*"' \
  "$(data_of "$pods/etcd.yaml")/member/snap/db" | cut -d '"' -f 8,4 | tr '"' ' ' | sort -u | body
