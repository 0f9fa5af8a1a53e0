# `flush_moves` syncs the directories in which etcd's data and manifests were renamed.
# Source: sync(2): a plain `sync` also waits for network file systems, whose server may be down in a disaster.
. ./maintenance/components/etcd_data.sh
flush_moves() (
  for directory in "$before" "$after" "$raw" "$data" "$(dirname -- "$data")" "$target" \
    ${target:+"$(dirname -- "$target")"} "$aside" /etc/kubernetes; do
    [ ! -d "$directory" ] || sync -d -- "$directory"
  done
)
