# Pre-reboot checks. First, each running service and what starts it.
# `$dir` is a temporary directory. `find_rancher` sets `$rancher` to k3s or rke2, and `$rancher_data` to its directory.
# layout.sh sets this host's paths, such as `$kubelet_config`.
. ./cluster/facts/frame.sh
. ./cluster/facts/temp_dir.sh
. ./cluster/facts/apt/audit.sh
. ./maintenance/nodes/updates/os_family.sh
. ./maintenance/nodes/updates/dnf_changes.sh
. ./cluster/facts/node_programs.sh
. ./cluster/facts/layout.sh
. ./maintenance/nodes/updates/activity.sh
set -u
make_temp_dir
family=$(os_family)
heading services
systemctl show '*.service' --state=running -p Id,UnitFileState,WantedBy,RequiredBy,TriggeredBy,BusName 2> /dev/null | body
units=$(node_units)
heading needed; echo "$units" | cut -d ' ' -f 2 | body
pid=$(process_of kubelet)
if [ -n "$pid" ]; then ask kubelet tr '\0' '\n' < "/proc/$pid/cmdline"; fi
ask settings cat -- "$kubelet_config"
# k3s and RKE2 accept swap. They use the hostname as the node name at each start, unless one is configured.
# Source: k3s, `pkg/agent/config`, `get`; `pkg/daemons/agent`, `FailSwapOn`.
has_configured_node_name() {
  unit=$(unit_of "$rancher")
  { systemctl cat "$unit"; tr '\0' '\n' < "/proc/$(process_of "$rancher")/environ"
    cat "/etc/rancher/$rancher/config.yaml" "/etc/rancher/$rancher/config.yaml.d"/*
  } 2> /dev/null | grep -q -E '^[^#]*(node-name|(K3S|RKE2)_NODE_NAME=.)'
}
if find_rancher && ! has_configured_node_name; then ask named uname -n; fi

# systemd knows all swap units, but its view of fstab is from the last time that it read the file.
masked() { [ "$(systemctl show "$1" -p LoadState --value 2> /dev/null)" = masked ]; }
returning_swap() {
  if masked swap.target; then return; fi
  fstab_changed=$([ -n "$(find /run/systemd/generator -maxdepth 0 -newer /etc/fstab)" ] || echo yes)
  [ -z "$fstab_changed" ] || awk '$1 !~ /^#/ && $3 == "swap" && "," $4 "," !~ /,noauto,/ { print $1 " in /etc/fstab" }' /etc/fstab
  for unit in $(systemctl show swap.target -p Requires -p Wants --value 2> /dev/null); do
    source=$(systemctl show "$unit" -p SourcePath --value)
    if masked "$unit" || { [ -n "$fstab_changed" ] && [ "$source" = /etc/fstab ]; }; then continue; fi
    echo "$(systemctl show "$unit" -p What --value)${source:+ in $source}"
  done
}
ask swap returning_swap
# Source: cloud-init 22.4, `Distro.update_hostname`: at boot, it keeps a hostname that was set manually.
ask hostname sed -n '/^[^#]/ { p; q }' /etc/hostname

# Manual mounts that hold node data. A container gets its mounts from outside, and zfs mounts its own. The source of a
# bind mount ends with its directory in brackets.
manual_mounts() {
  if systemd-detect-virt -cq; then return; fi
  for directory in /var/lib/etcd /var/lib/containerd /var/lib/containers /var/lib/docker /var/lib/kubelet \
    $rancher_data ${rancher_data:+$rancher_data/server/db $rancher_data/storage} \
    $(argument "$(process_of etcd)" data-dir); do
    findmnt -n -r -o TARGET,FSTYPE,SOURCE -T "$directory"
  done | sort -u | while read -r target type source; do
    case $target,$type,$source in /,* | *,zfs,* | *']') continue ;; esac
    if findmnt -s "$target" > /dev/null; then continue; fi
    unit=$(systemd-escape -p --suffix=mount "$target")
    [ -n "$(systemctl show "$unit" -p FragmentPath --value)" ] || echo "$target"
  done
}
ask mounts manual_mounts
# Without such a device, the host boots into emergency mode. Source: systemd.mount(5), `nofail`. systemd waits for no
# device of the root directory (`mount.c`), and continues without swap (systemd.special(7), swap.target).
absent_devices() {
  findmnt -s -n -r -o SOURCE,TARGET,OPTIONS | while read -r source target options; do
    case $target in / | [!/]*) continue ;; esac
    case ,$options, in *,nofail,* | *,noauto,* | *,_netdev,* | *,x-systemd.automount,*) continue ;; esac
    case $source in
      *\\*) ;; # findmnt has changed a space
      /dev/*) [ -e "$source" ] || echo "$source $target" ;;
      UUID=* | LABEL=* | PARTUUID=* | PARTLABEL=*) findfs "$source" > /dev/null || echo "$source $target" ;;
    esac
  done
}
ask absent absent_devices

# From here on, a tab separates each problem from its fix.

# Report a running service whose current configuration is invalid, with its own error message.
report_if_invalid() {
  what=$1; shift
  command -v "$1" > /dev/null || return
  errors=$("$@" 2>&1 > /dev/null) || printf '%s would not start again: %s\tfix the error that this command reports: %s\n' "$what" \
    "$(echo "$errors" | tr -d '\r' | grep -v -e WARNING -e '^$' | sed "s#$dir##g; 1q")" "$*"
}
would_not_start() {
  if systemctl is-active -q ssh sshd; then report_if_invalid sshd "$(command -v sshd)" -t; fi
  if systemctl is-active -q containerd && [ -e "$containerd_config" ]; then
    report_if_invalid containerd containerd --config "$containerd_config" config dump
  fi
  # Source: netplan, `src/generate.c`: at boot, it runs as a systemd generator.
  netplan=$(readlink -f /usr/lib/systemd/system-generators/netplan)
  # Since netplan 1.2, a separate binary reads the configuration, and the generator fails unless systemd starts it.
  if [ -x "${netplan%/*}/configure" ]; then netplan=${netplan%/*}/configure; fi
  if [ -x "$netplan" ]; then
    cp -r --parents /lib/netplan /etc/netplan /run/netplan "$dir"
    report_if_invalid "the network" "$netplan" --root-dir "$dir" | sed 's/: [^ ]* --root-dir .*/: netplan generate/'
  fi
  if [ -e /boot/grub/grub.cfg ]; then report_if_invalid GRUB grub-script-check /boot/grub/grub.cfg; fi
  newest=$(find /boot/ -maxdepth 1 -name 'vmlinuz-*' ! -name '*rescue*' | sed 's/.*vmlinuz-//' | sort -V | tail -n 1)
  if [ -s "/boot/initrd.img-$(uname -r)" ] && [ ! -s "/boot/initrd.img-$newest" ]; then
    printf 'the newest kernel has no initrd\tupdate-initramfs -c -k %s\n' "$newest"
  fi
}
ask broken would_not_start
if [ -x /sbin/openrc-run ] && ! command -v systemd-run > /dev/null; then heading openrc; fi
reboots_itself() {
  if apt-config dump Unattended-Upgrade::Automatic-Reboot | grep -q '"true"'; then
    printf 'unattended-upgrades reboots the host\t%s\n' \
      "echo 'Unattended-Upgrade::Automatic-Reboot \"false\";' > /etc/apt/apt.conf.d/zz-no-reboot"
  fi
  if grep -qE '^reboot *= *when-' /etc/dnf/automatic.conf; then
    printf 'dnf-automatic reboots the host\t%s\n' "sed -i 's/^reboot *=.*/reboot = never/' /etc/dnf/automatic.conf"
  fi
}
ask reboots reboots_itself
# Print the active timers that install updates.
# Source: apt, `apt.systemd.daily`: an interval of 0 turns a job off. dnf-automatic(8): `apply_updates`, and its timers.
updates_itself() {
  if command -v unattended-upgrade > /dev/null && ! apt-config dump APT::Periodic::Enable | grep -q '"0"' &&
    apt-config dump APT::Periodic::Unattended-Upgrade | grep -q '"[1-9a]'; then set -- apt-daily-upgrade.timer; fi
  if [ -f /etc/dnf/automatic.conf ]; then set -- "$@" dnf-automatic-install.timer; fi
  if grep -qiE '^apply_updates *= *(yes|true|1|on)' /etc/dnf/automatic.conf; then
    set -- "$@" dnf-automatic.timer dnf5-automatic.timer
  fi
  for timer; do ! systemctl is-active --quiet "$timer" || echo "$timer"; done
}
ask update-timers updates_itself
# Source: systemd, `logind-dbus.c`: `USEC` and `MODE` of a planned shutdown.
planned() {
  seconds=$(sed -n 's/^USEC=\(.*\)......$/\1/p' /run/systemd/shutdown/scheduled) && [ "$seconds" ] &&
    echo "$(sed -n 's/^MODE=//p' /run/systemd/shutdown/scheduled) at $(date -u -d "@$seconds" '+%Y-%m-%d %H:%M') UTC"
}
ask planned planned

# Settings that only last until the next boot.
version_of() { "$1" --version < /dev/null | grep -o -E 'v?[0-9]+\.[0-9]+\.[0-9]+[^ ]*' | sed 1q; }
# `report_version_change NAME PID PATH` reports a process whose binary on disk has another version. PATH is `-` if unknown.
report_version_change() {
  # Never run a wrapper script.
  if [ "$3" = - ] || [ "$(dd if="$3" bs=2 count=1)" = '#!' ]; then
    set -- "$1" "$2" "$(readlink "/proc/$2/exe" | sed 's/ (deleted)$//')"
  fi
  running=$(version_of "/proc/$2/exe") installed=$(version_of "$3")
  if [ -z "$running" ] || [ "${installed:-$running}" = "$running" ]; then return; fi
  case $1,$family in
    kubelet,dnf) rpm -q kubelet > /dev/null &&
      remedy="dnf install '--setopt=disable_excludes=all,*' 'kubelet-${running#v}'" ;;
    kubelet,*) dpkg -s kubelet > /dev/null &&
      remedy="apt-get install --allow-downgrades --allow-change-held-packages kubelet='${running#v}-*'" ;;
    *) false ;;
  esac || remedy="if that is not intended, restore $running at $3"
  printf '%s is %s, but would be %s\t%s\n' "$(echo "$1" | sed 's/^kubelet$/the &/')" "$running" "$installed" "$remedy"
}
# Source: Flannel 0.28, `main.go`: it exits without br_netfilter, and does not load it. k3s and RKE2 do, but
# Docker only before 27.3 (moby/moby#48948).
# Linux, `kernel/module/sysfs.c`: only loadable modules have `initstate`. A container has the modules of its machine.
flannel_loses_its_module() {
  [ -e /run/flannel/subnet.env ] && [ -e /sys/module/br_netfilter/initstate ] && [ -z "$rancher" ] &&
    ! systemd-detect-virt -cq &&
    ! grep -R -q -s '^[^#;]*br[_-]netfilter' /etc/modules /etc/modules-load.d /lib/modules-load.d \
      /usr/local/lib/modules-load.d /etc/initramfs-tools/modules /etc/sysconfig/modules /etc/rc.local /etc/systemd/system /proc/cmdline
}
until_boot() {
  echo "$units" | while read -r program _ _ process path; do report_version_change "$program" "$process" "$path"; done
  forward=$(/usr/lib/systemd/systemd-sysctl --cat-config | sed -n 's#^-*net[./]ipv4[./]ip_forward *= *##p' | tail -n 1)
  # Source: k3s, `pkg/agent/syssetup`: k3s and RKE2 turn it on themselves.
  if [ "$(cat /proc/sys/net/ipv4/ip_forward)" = 1 ] && [ "$forward" = 0 ] && [ -z "$rancher" ]; then
    printf 'net.ipv4.ip_forward is 1, but would be 0\techo net.ipv4.ip_forward=1 > /etc/sysctl.d/zz-kubernetes.conf\n'
  fi
  if flannel_loses_its_module; then
    printf 'Flannel needs the kernel module br_netfilter, which may not be loaded\t%s\n' \
      'echo br_netfilter > /etc/modules-load.d/br_netfilter.conf'
  fi
  if [ "$(getenforce)" = Permissive ] && grep -q '^SELINUX=enforcing' /etc/selinux/config; then
    printf 'SELinux is permissive, but would be enforcing\tsed -i s/^SELINUX=.*/SELINUX=permissive/ /etc/selinux/config\n'
  fi
  for unit in firewalld nftables iptables; do
    if [ "$(systemctl is-enabled "$unit")" = enabled ] && [ "$(systemctl is-active "$unit")" = inactive ]; then
      printf '%s is stopped, but would start\tsystemctl disable %s\n' "$unit" "$unit"
    fi
  done
}
ask temporary until_boot

case $family in
  apt) ask unfinished audit ;;
  dnf) ask doubled duplicate_packages ;;
esac
describe_activity
