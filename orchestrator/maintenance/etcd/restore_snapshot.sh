# `restore_snapshot ETCDUTL DIRECTORY SNAPSHOT NAME PEER CLUSTER TOKEN BUMP TRAILER` restores a snapshot into a new data
# directory. NAME and PEER are the member's name and peer URL, CLUSTER is `--initial-cluster`, TOKEN is a new cluster
# token, BUMP is added to the revision, and TRAILER (yes or no) says whether the snapshot ends with a checksum.
# A new token creates new IDs, so a forgotten old member cannot join. Source: etcd's documentation, "Disaster recovery":
# if the revision is bumped and marked compacted, clients list again instead of waiting for revisions they have already
# seen. The restored copy needs twice the size of the snapshot, plus a new WAL of two 64 MB files.
. ./maintenance/etcd/bump_revision.sh
. ./maintenance/etcd/clean_environment.sh
restore_snapshot() {
  clear_etcd_variables
  parent_dir=$(dirname -- "$2") needed=$(($(stat -c %s "$3") * 2 + 134217728)) skip=
  free=$(df -P -B1 "$parent_dir" | tail -n 1 | awk '{ print $4 }')
  [ "$free" -ge "$needed" ] || { echo "$parent_dir has $free bytes free; a restored copy needs $needed" >&2; exit 5; }
  [ "$9" = yes ] || skip=--skip-hash-check
  rm -rf -- "$2"
  restore_bumped "$1" "$3" "$2" "$8" --name "$4" --initial-advertise-peer-urls "$5" \
    --initial-cluster "$6" --initial-cluster-token "$7" $skip >&2
}
