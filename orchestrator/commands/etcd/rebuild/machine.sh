# `data` is etcd's data directory. The parameters of the script that sources this file follow.
# Parameters: plan data
set -eu; umask 077
plan=$1 data=$2; shift 2
. ./commands/etcd/rebuild/places.sh; . ./cluster/facts/processes.sh
if mountpoint -q "$data"; then stage=$data/.rebuild-$plan kept=$data/.rebuilt-$plan; else
  stage=$data.rebuild-$plan kept=$data.rebuilt-$plan; fi
# Flush each file system that the rebuild has written to. A plain `sync` would also wait for network file systems.
flush_installed() (
  { echo "/etc/kubernetes/"; echo "$data"; cat "$mark/files"; } | sed 's#/[^/]*$#/#' | sort -u | while read -r directory; do
    [ ! -d "$directory" ] || sync -f -- "$directory"
  done
  sync -f -- "$state"
)
