# `count_keys REVISION PREFIX…` reports the copy's status, its hash at a revision, and how many keys it has.
# The copy is a temporary etcd, restored from a snapshot. `ask_copy` runs etcdctl against it.
. ./maintenance/backups/drill/copy.sh
# etcdctl 3.4 lacks `--count-only`. Source: etcd, `RangeResponse.count`: a limit does not affect it.
count() { ask_copy get "$@" --limit=1 --keys-only --write-out=fields 2>> count.log | sed -n 's/^"Count" : //p'; }
count_keys() {
  revision=$1; shift
  heading status; ask_copy endpoint status -w json 2>> count.log | body
  heading hash; ask_copy endpoint hashkv --rev="$revision" -w json 2> /dev/null | body
  heading count all; count "" --from-key | body
  for prefix in "$@"; do heading count "$prefix"; count "$prefix" --prefix | body; done
  heading errors; tail -n 1 count.log | body
  heading ended; clock | body
}
