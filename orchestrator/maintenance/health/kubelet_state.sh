# Print the state of the kubelet's unit, the time since the boot, and the end of its log if it has ever been restarted
# or is not running.
. ./cluster/facts/frame.sh
. ./cluster/facts/services_unit.sh
set -u
ask unit systemctl show --property=ActiveState,SubState,NRestarts,ExecMainStartTimestampMonotonic -- kubelet
ask uptime cut -d ' ' -f 1 /proc/uptime
if [ "$(property kubelet SubState) $(property kubelet NRestarts)" != "running 0" ]; then
  ask log journalctl --quiet --boot --unit=kubelet --lines=300 --output=cat
fi
