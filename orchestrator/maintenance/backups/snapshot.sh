# `save_snapshot FILE TIMEOUT BYTES CPU_QUOTA` saves a snapshot of etcd, and fails unless BYTES are free on the disk.
# CPU_QUOTA throttles etcdctl, such as 10%, or is "". etcdctl.sh reads the variables `etcdctl_timeout` and `started_by`.
. ./maintenance/etcd/etcdctl.sh
save_snapshot() (
  file=$1 etcdctl_timeout=$2 needed=$3 cpu_quota=$4
  require_member
  [ -n "$(tool etcdctl)" ] || { echo "etcdctl was not found on this host or in etcd's container" >&2; exit 4; }
  dir=$(dirname -- "$file")
  unit="orchestrator-snapshot-$(basename -- "$dir")"
  # An earlier attempt may still be running.
  systemctl stop "$unit-*" 2> /dev/null
  mkdir -p -m 700 -- "$dir"; rm -f -- "$file" "$file.part"
  free=$(df -P -B1 "$dir" | tail -n 1 | awk '{ print $4 }')
  [ "$free" -ge "$needed" ] || { echo "$dir has $free bytes free; the snapshot needs $needed" >&2; exit 5; }
  # `started_by` is the command prefix of etcdctl. `tool NAME` prints the path of a binary.
  if [ -n "$cpu_quota" ]; then
    started_by="systemd-run --quiet --collect --wait --pipe --property=Nice=19 --property=UMask=0077
      --property=CPUQuota=$cpu_quota --property=CPUQuotaPeriodSec=10ms --property=RuntimeMaxSec=$etcdctl_timeout"
    # SELinux may prevent systemd from starting a container's binary. Then only lower the priority.
    if $started_by "$(tool etcdctl)" version < /dev/null > /dev/null 2>&1
    then started_by="$started_by --unit=$unit-$$"; else started_by="nice -n 19"; fi
  fi
  etcdctl snapshot save "$file" < /dev/null >&2 || { rc=$?; rm -f -- "$file" "$file.part"; exit "$rc"; }
  # systemd-run reports success for a unit that SIGTERM has terminated.
  [ -s "$file" ] || { echo "etcdctl was terminated" >&2; rm -f -- "$file.part"; exit 6; }
)
