# Turns the file system of a node into that of a virtual machine, and writes the disk with its bootloader to /grub.img.
# Runs in that file system, with the packages in /debs; $1 is the host's name, $2 its address with the prefix length,
# $3 the gateway.
export DEBIAN_FRONTEND=noninteractive
cd /etc/systemd/system || exit

# kind's units are for containers. The kubelet's package has its own, and the cluster's settings name kind's cgroup.
rm -r kubelet.service kubelet.service.d kubelet.slice undo-mount-hacks.service
rm ./*.wants/kubelet.service ./*.wants/undo-mount-hacks.service
echo KUBELET_EXTRA_ARGS=--cgroup-root=/ > /etc/default/kubelet
echo net.ipv4.ip_forward=1 > /etc/sysctl.d/kubernetes.conf
echo br_netfilter > /etc/modules-load.d/kubernetes.conf
echo "$1" > /etc/hostname
printf 'LABEL=%s %s ext4 defaults 0 0\n' root / boot /boot > /etc/fstab
cat > lab-network.service <<UNIT
[Unit]
Description=Address in the lab's network
Requires=sys-subsystem-net-devices-eth0.device
After=sys-subsystem-net-devices-eth0.device
Before=network.target pod-routes.service
Wants=network.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -ec 'ip address replace $2 dev eth0; ip link set eth0 up; ip route replace default via $3'

[Install]
WantedBy=multi-user.target
UNIT
systemctl enable kubelet lab-network
# Go's runtime sleeps for as little as 20 µs. Under emulation, those wakeups almost double the idle load. All processes
# inherit this slack, which lets the kernel merge them. Source: systemd-system.conf(5); `sysmon` in Go's proc.go.
mkdir -p ../system.conf.d
printf '%s\n' '[Manager]' TimerSlackNSec=10ms > ../system.conf.d/lab.conf
ssh-keygen -A

# An initrd with all drivers takes minutes to make under emulation. The lab deletes busybox from its nodes.
mkdir -p /etc/initramfs-tools/conf.d /usr/share/initramfs-tools/modules.d
printf '%s\n' MODULES=list BUSYBOX=n RESUME=none FSTYPE=ext4 COMPRESSLEVEL=1 > /etc/initramfs-tools/conf.d/lab
printf '%s\n' virtio_pci virtio_blk > /usr/share/initramfs-tools/modules.d/lab
dpkg --force-unsafe-io --force-confold --install /debs/*.deb
apt-mark auto 'linux-image-[0-9]*'
rm -r /debs
# The lab's repository lacks what a kernel recommends. Source: apt 2.6, `ResolveByKeep`: an upgrade would keep it back.
echo 'APT::Install-Recommends false;' > /etc/apt/apt.conf.d/lab

# update-grub needs the disks, so the first menu is written here. Each kernel's installation writes the menu anew.
# For speed: the kernel would read the HPET instead of the TSC, and QEMU translates code again at each random address.
options='root=LABEL=root rw console=ttyS0 net.ifnames=0 clocksource=tsc tsc=reliable norandmaps init_on_alloc=0 mitigations=off'
printf '%s\n' GRUB_TIMEOUT=0 GRUB_TERMINAL=console "GRUB_CMDLINE_LINUX='$options'" > /etc/default/grub
mkdir -p /boot/grub
cp -r /usr/lib/grub/i386-pc /boot/grub/
cd /boot || exit
printf '%s\n' "linux /$(echo vmlinuz-*) $options" "initrd /$(echo initrd.img-*)" boot > grub/grub.cfg
# Source: GRUB's manual, "Images": boot.img is the first sector and loads the core image, by default from the second.
grub-mkimage --format=i386-pc --prefix='(hd1)/grub' biosdisk ext2 | cat grub/i386-pc/boot.img - > /grub.img
truncate --size=1M /grub.img
