# Print whether the host is shutting down, or has a shutdown scheduled.
# Source: systemctl(1), is-system-running; systemd-logind writes the file for `shutdown +MINUTES`.
. ./cluster/facts/frame.sh
if [ "$(systemctl is-system-running 2> /dev/null)" = stopping ] || [ -e /run/systemd/shutdown/scheduled ]; then
  heading shutdown
fi
