# `describe_activity` reports processes that are changing packages or blocking a shutdown.
. ./cluster/facts/frame.sh

describe_activity() {
  # Source: proc_locks(5): `…: POSIX ADVISORY WRITE PID MAJOR:MINOR:INODE …`.
  for file in /var/lib/dpkg/lock-frontend /var/lib/dpkg/lock /var/lib/apt/lists/lock \
    /var/lib/rpm/.rpm.lock /usr/lib/sysimage/rpm/.rpm.lock; do
    inode=$(stat -c %i "$file" 2> /dev/null) || continue
    # The processes with a write lock on this inode.
    for pid in $(awk -v end=":$inode" \
      '$4 == "WRITE" && substr($6, length($6) - length(end) + 1) == end { print $5 }' /proc/locks); do
      heading lock "$file" "$pid"; tr '\0' ' ' < "/proc/$pid/cmdline" 2> /dev/null | body
    done
  done
  # These jobs hold no lock between two packages.
  ask jobs systemctl list-units --plain --no-legend --state=activating apt-daily-upgrade.service 'dnf-automatic*.service'
  # Source: org.freedesktop.login1(5): what, who, why, mode, user ID and process ID of each.
  ask inhibitors busctl call org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager ListInhibitors
}
