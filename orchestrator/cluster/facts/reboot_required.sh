# `describe_reboot` reports whether the host needs a reboot.
. ./cluster/facts/frame.sh
# The installed kernels; with arguments of find, only those that match.
kernels() { find /boot/ -maxdepth 1 -name 'vmlinuz-*' ! -name '*rescue*' "$@" 2> /dev/null; }
# The kernels that were installed since the boot.
new_kernels() { kernels -newerct "@$(sed -n 's/^btime //p' /proc/stat)"; }
# Small installations have only the plugin of dnf.
needs_restarting() {
  if command -v needs-restarting > /dev/null; then needs-restarting "$@"; else dnf -q needs-restarting "$@"; fi
}
describe_reboot() {
  if [ -e /run/reboot-required ]; then
    heading required; sort -u /run/reboot-required.pkgs 2> /dev/null | body
  elif command -v update_engine_client > /dev/null; then
    # Source: Flatcar, "Update and reboot strategies": only update-engine installs anything, into the passive partition.
    # If its service is disabled, the client would wait for it.
    state=UPDATE_STATUS_IDLE
    ! systemctl is-active -q update-engine || state=$(timeout 20 update_engine_client -status 2> /dev/null)
    case $state in
      *UPDATE_STATUS_UPDATED_NEED_REBOOT*) heading required ;;
      *UPDATE_STATUS_*) heading current ;;
      *) heading unknown; echo "update_engine_client -status did not respond" | body ;;
    esac
  elif command -v needs-restarting > /dev/null || dnf needs-restarting --help > /dev/null 2>&1; then
    said=$(LC_ALL=C needs_restarting -r 2>&1); rc=$?
    case "$rc $said" in
      0*) heading current ;;
      1*"Reboot is required"*) heading required; echo "$said" | sed -n 's/^ *\* //p' | body ;;
      *) heading unknown; echo "$said" | tail -n 1 | body ;;
    esac
  elif kernel=$(needrestart -b -k 2> /dev/null | sed -n 's/^NEEDRESTART-KSTA: //p') && [ "${kernel:-0}" != 0 ]; then
    # KSTA is 1 if the newest kernel runs, and 0 if unknown. An older kernel may have been booted on purpose.
    if [ "$kernel" = 1 ] || [ -z "$(new_kernels)" ]; then heading current; else heading required; fi
  elif [ -e /etc/kernel/postinst.d/unattended-upgrades ] || [ -e /etc/kernel/postinst.d/update-notifier ]; then
    # These hooks would have written /run/reboot-required.
    heading current
  elif [ -n "$(kernels)" ]; then
    if [ -n "$(new_kernels)" ]; then heading required; else heading current; fi
  else
    heading unknown; echo "install unattended-upgrades, needrestart or needs-restarting" | body
  fi
}
