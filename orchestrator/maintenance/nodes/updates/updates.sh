# Print what an OS update would install, without changing the host. The arguments are described in apt_updates.sh.
# `$kept_back`, which `updates_of_apt` and `updates_of_dnf` set, lists the packages that are only updated by name. They
# also read `$RESTARTS`.
. ./cluster/facts/frame.sh
. ./maintenance/nodes/updates/os_family.sh
. ./maintenance/nodes/updates/apt_updates.sh
. ./maintenance/nodes/updates/dnf_updates.sh
. ./cluster/facts/reboot_required.sh
set -u
make_temp_dir
family=$(os_family)
# Print the kept-back packages that no argument matches.
unnamed() (
  set -f
  for name in $kept_back; do
    # shellcheck disable=SC2254 # arguments may be patterns
    for pattern in "$@"; do case $name in $pattern) continue 2 ;; esac; done
    echo "$name"
  done
)
# Print the free space of the download directory (which may not exist yet), /usr and /boot.
disks() {
  at=$1; until [ -d "$at" ]; do at=${at%/*}; done
  boot=/boot; [ -d /boot ] || boot=/
  df -kP "$at" /usr "$boot"
}
# Print the size of the largest kernel plus the largest initrd, in kB. `kind` is the start of the name after /boot/.
kernel_size() {
  find /boot/ -maxdepth 1 '(' -name 'vmlinuz-*' -o -name 'initr*' ')' ! -name '*rescue*' -exec du -k {} + | awk '
    { kind = substr($2, 7, 5); if ($1 > largest[kind]) largest[kind] = $1 }
    END { for (kind in largest) sum += largest[kind]; print sum + 0 }'
}
# How maintainer scripts restart the container runtime, the kubelet or an active network service. Network services break
# the pod network when they restart: they remove addresses, routes and rules that they did not create.
# Source: networkd.conf(5), `ManageForeignRoutes`; Debian's systemd.postinst; systemd.macros of RHEL 9.
# Restarts of iSCSI disturb attached volumes, and those of keepalived and HAProxy drop connections.
# Source: Debian 13's postinst of open-iscsi, keepalived and haproxy; longhorn/longhorn#10544.
networks=$(systemctl list-units --plain --no-legend --state=active \
  systemd-networkd.service NetworkManager.service networking.service nftables.service iptables.service \
  firewalld.service netfilter-persistent.service openvswitch-switch.service openvswitch.service frr.service bird.service \
  iscsid.service open-iscsi.service keepalived.service haproxy.service \
  2> /dev/null | sed 's/\.service .*/|/' | tr -d '\n')
RESTARTS="(deb-systemd-invoke|systemctl|systemd-update-helper|invoke-rc.d|service) .*(${networks}containerd|crio|docker|kubelet|kube-|etcd|k3s|rke2)"
ask kernel kernel_size
heading system "$family"; (. /etc/os-release; echo "${PRETTY_NAME:-$ID}") | body
case $family in
  apt) updates_of_apt "$@" ;;
  dnf) updates_of_dnf "$@" ;;
esac
describe_reboot
