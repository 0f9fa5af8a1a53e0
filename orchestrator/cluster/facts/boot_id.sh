# Report whether a file is mounted over the kernel's boot ID, as in an LXC container.
. ./cluster/facts/frame.sh
set -u
! grep -q ' /proc/sys/kernel/random/boot_id ' /proc/1/mountinfo || heading mounted
heading end
