# `flush_moves DIRECTORY…` syncs these directories, their parents, and the directory of the manifests, after renames.
# Source: sync(2): a plain `sync` also waits for network file systems, whose server may be down in a disaster.
flush_moves() (
  for directory; do
    [ -n "$directory" ] || continue
    [ ! -d "$directory" ] || sync -d -- "$directory"
    [ ! -d "${directory%/*}/" ] || sync -d -- "${directory%/*}/"
  done
  [ ! -d /etc/kubernetes ] || sync -d /etc/kubernetes
)
