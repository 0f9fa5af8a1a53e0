. ./cluster/facts/frame.sh
! grep -q ' /proc/sys/kernel/random/boot_id ' /proc/1/mountinfo || head mounted
head end
