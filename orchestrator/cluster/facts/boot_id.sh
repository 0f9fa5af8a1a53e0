. ./cluster/facts/frame.sh
set -u
! grep -q ' /proc/sys/kernel/random/boot_id ' /proc/1/mountinfo || heading mounted
heading end
