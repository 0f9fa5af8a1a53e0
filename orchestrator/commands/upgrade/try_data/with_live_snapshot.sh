# Take a snapshot of the cluster's etcd for with_etcd.sh, if the host has room to serve it, and run a command.
# Only one check runs at a time; it cleans up after a killed one.
# Source: proc(5), `oom_score_adj`: children inherit it, and the kernel kills them before any other process.
# Source: sched(7): `SCHED_IDLE` is below every value of nice(1), and children inherit it.
# Source: kubelet, `DefaultEvictionHard`: unless its configuration has other limits, it evicts pods below 10 % of free
# disk, and with images on that disk below 15 %.
. ./at_exit.sh
. ./cluster/facts/documents.sh
. ./cluster/facts/frame.sh
. ./cluster/facts/layout.sh
. ./maintenance/etcd/etcdctl.sh
. ./cluster/facts/processes.sh
. ./maintenance/backups/snapshot.sh
. ./maintenance/backups/drill/copy.sh
. ./commands/upgrade/try_data/impossible.sh
set -u
use_external_member
umask 077
lacks() { heading missing "$1"; exit 0; }
for name in curl flock ip nsenter unshare; do command -v "$name" > /dev/null || lacks "$name"; done
for name in etcd etcdctl; do [ -n "$(tool "$name")" ] || lacks "$name"; done
unshare --net true 2> /dev/null || impossible host "unshare --net fails, so the copy would not be isolated"
exec 8> /run/orchestrator-try-data.lock
flock -w 30 8 || impossible host "another data check is running there"
dir=/var/lib/orchestrator/try-data
clear_objects() { find /dev/shm/ -maxdepth 1 -user "$(id -u)" -name 'orchestrator-try.*' -exec rm -rf -- '{}' +; }
clear_copy() { cd /; rm -rf -- "$dir"; clear_objects; }
clear_copy
at_exit clear_copy
echo 1000 2> /dev/null > /proc/self/oom_score_adj
chrt --idle --pid 0 $$ 2> /dev/null
mkdir -p "$dir" && cd "$dir" || exit

size=$(etcdctl endpoint status 2> errors | sed -n 's/.*"dbSize":\([0-9]*\).*/\1/p')
[ -n "$size" ] || impossible snapshot "$(tail -n 1 errors)"
mib=$((size / 1048576))
free=$(awk '$1 == "MemAvailable:" { print int($2 / 1024) }' /proc/meminfo) needed=$((3 * mib + 600))
[ "$free" -ge "$needed" ] || impossible room "only $free MiB of memory is available, but $needed MiB is needed"
# The snapshot, its restored copy, etcd's log, and the binaries.
needed=$((2 * mib + 600))
# The kubelet's eviction limits, such as `10% 2G`; 0 if no kubelet is running. layout.sh sets `kubelet_config`.
limits=$(document_fields "$kubelet_config" '{..nodefs\.available} {..imagefs\.available}' 2> /dev/null |
  grep -o -E '[0-9.]+[%GM]' | tr '\n' ' ')
[ -n "$(programs kubelet)" ] || limits=0
# Refuse if the copy would take more than half of the free space, or would cross one of the kubelet's eviction limits.
# In df's output, $2 is the size and $4 the free space in MiB, and $6 the mount point.
disk_problem=$(df -P -m . | awk -v needed="$needed" -v limits="${limits:-10% 15%}" 'NR == 2 {
  if ($4 < 2 * needed) reserve = needed
  for (i = split(limits, each, " "); i; i--) {
    limit = each[i] * (each[i] ~ /%/ ? $2 / 100 : each[i] ~ /G/ ? 1024 : 1)
    if ($4 >= limit && $4 - needed < limit) reserve = limit
  }
  if (reserve) printf "%s has %d MiB free; the copy needs %d MiB, and %d MiB must stay free", $6, $4, needed, reserve
}')
[ -z "$disk_problem" ] || impossible room "$disk_problem"

# Throttled like a backup, except for a small database, where throttling would only slow down the start of etcdctl.
share=10%; [ "$mib" -ge 8 ] || share=
save_snapshot "$dir/snapshot.db" 900s "$size" "$share" 2> errors || impossible snapshot "$(tail -n 1 errors)"
# The arguments: the directory, no directory of binaries, the snapshot ends with a checksum, and the memory limits of
# etcd and of the API server. 536870912 is 512 MiB, and 1073741824 is 1 GiB.
export_copy "$dir" "" yes "$((4 * size + 536870912))" "$((2 * size + 1073741824))"
# `tied` prints a prefix that kills the command when this shell dies.
$(tied) "$@"
