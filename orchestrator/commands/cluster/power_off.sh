# Sync the disks, and power off after a delay, so that this command can report back first.
# Source: systemd.timer(5): by default a timer may be a minute late.
# Parameters: delay_s
sync
systemctl is-active --quiet orchestrator-poweroff.timer ||
  systemd-run --collect --unit=orchestrator-poweroff --on-active="$1" --timer-property=AccuracySec=1 systemctl poweroff
