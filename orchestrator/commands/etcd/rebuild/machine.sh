# What the scripts that change a machine in a rebuild share.
# Variables:
#   state          orchestrator's directory on the host
#   data           etcd's data directory
#   mark           the directory that records the plan's progress and changes
. ./commands/etcd/rebuild/paths.sh
. ./cluster/facts/processes.sh
# Flush each file system that the rebuild has written to. A plain `sync` would also wait for network file systems.
flush_installed() (
  { echo "/etc/kubernetes/"; echo "$data"; cat "$mark/files"; } | sed 's#/[^/]*$#/#' | sort -u | while read -r directory; do
    [ ! -d "$directory" ] || sync -f -- "$directory"
  done
  sync -f -- "$state"
)
