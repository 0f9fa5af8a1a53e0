# Print the member list of this host's etcd member, and pages of its database, in base64: the two meta pages, the
# directory of buckets, and the pages whose numbers are the arguments. The bucket with the keys is not followed.
#
# etcd keeps writing, so the pages only belong together if no transaction was committed while they were read.
# Source: bbolt, `internal/common`: a meta page has the page size at byte 24, the root page at 32 and the transaction ID
# at 64. Any other page has its type (1 is a branch) and its number of entries at byte 8. A branch entry has 16 bytes and
# ends with a page number. A transaction never overwrites pages of the last committed one.
# Runs after: maintenance/etcd/with_member.sh
. ./cluster/facts/frame.sh
. ./maintenance/etcd/etcdctl.sh
set -u
# `heading NAME` starts a section of the output, `body` prints its text, and `ask NAME COMMAND…` does both for a
# command. `$pid` is etcd's process, as with_member.sh found it.
fail() { heading failed; echo "$1" | body; exit 0; }
[ -n "$pid" ] || fail "etcd is not running"
ask members etcdctl member list

# The file that etcd has open is the right one, whatever its flags and mounts are. Source: proc(5), `/proc/PID/fd`.
open_file=$(find "/proc/$pid/fd/" -lname '*/member/snap/db' 2> /dev/null | sed 1q)
[ -r "$open_file" ] || fail "cannot open member/snap/db of process $pid"
exec 3< "$open_file"
database=/proc/self/fd/3
page_size=$(od -A n -t u4 -j 24 -N 4 "$database" | tr -d ' ')
[ -n "$page_size" ] || fail "od cannot read member/snap/db"

# Print the transaction ID and the root page of the newer meta page. od prints each page as one line of 8-byte numbers.
last_commit() {
  od -A n -v -t u8 -w"$page_size" -N $((2 * page_size)) "$database" |
    awk '$9 >= id { id = $9; root = $5 } END { print id, root }'
}
# Print the numbers of the pages that a branch page points to; nothing for a leaf page.
children_of() {
  od -A n -v -t u2 -j $(($1 * page_size + 8)) -N 4 "$database" | {
    read -r type entries
    [ "$type" != 1 ] || od -A n -v -t u8 -w16 -j $(($1 * page_size + 16)) -N $((16 * entries)) "$database"
  } | awk '{ print $2 }'
}
print_pages() {
  for number in "$@"; do
    printf '@@page %s\n ' "$number"
    dd if="$database" bs="$page_size" skip="$number" count=1 2> /dev/null | base64 -w 0
    echo
  done
}

for _ in $(seq 200); do
  commit=$(last_commit)
  root_page=${commit#* }
  # shellcheck disable=SC2046  # one word for each page
  pages=$(print_pages 0 1 "$root_page" $(children_of "$root_page") "$@")
  if [ "$(last_commit)" = "$commit" ]; then printf '%s\n' "$pages"; exit 0; fi
done
fail "the database changed during each of 200 attempts to read it"
