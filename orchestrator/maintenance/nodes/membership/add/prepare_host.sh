# Give a new machine the kernel settings and the files that the other nodes have, then run a command.
# Source: Kubernetes' documentation, "Container Runtimes" and "Installing kubeadm".
# `$added` is the directory where the plan records its changes to this host. `sync_notes` flushes it to disk. `$cluster`
# has the settings that were copied from a control plane node. `put SOURCE TARGET` installs a file, and keeps the
# original for an undo. `save FILE` keeps a copy for an undo.
# Parameters: plan
. ./maintenance/nodes/membership/add/machine.sh
. ./maintenance/nodes/updates/os_family.sh
. ./cluster/facts/patient.sh
. ./maintenance/nodes/membership/add/dnf/note.sh
set -eu; umask 022
use_addition "$1"; shift
family=$(os_family)
require_own "$added"
rm -rf -- "$cluster"; mkdir -m 700 -- "$cluster"
# Small installations of RHEL have no tar.
command -v tar > /dev/null || record_installed retry_while_locked dnf install -y tar
tar --extract --file="$added/cluster.tar" --directory="$cluster"

# The first boot of a new machine installs packages, and sets its name and network, while SSH already responds.
# Source: systemctl(1), `is-system-running --wait`; cloud-init ends with a unit of the boot.
timeout 300 systemctl is-system-running --wait > /dev/null 2>&1 || true

# Kernel modules may be built in, and a container has those of its machine.
printf '%s\n' overlay br_netfilter > "$cluster/modules"
put "$cluster/modules" /etc/modules-load.d/kubernetes.conf
modprobe -a overlay br_netfilter 2> /dev/null || true
if grep -q bridge "$cluster/kernel" && [ ! -e /proc/sys/net/bridge ]; then
  # Source: k3s-io/k3s-ansible#419 and #536: cloud images of RHEL 10 lack the package, and without a version dnf installs
  # it for the newest kernel. If an update has removed the running kernel's modules, only a reboot helps.
  remedy="if the kernel was updated, reboot"
  if [ "$family" = dnf ] && rpm -q --quiet "kernel-core-$(uname -r)" && ! rpm -q --quiet "kernel-modules-extra-$(uname -r)"; then
    remedy="dnf install kernel-modules-extra-$(uname -r)"
  fi
  echo "the kernel cannot load br_netfilter: $remedy; then resume" >&2; exit 6
fi
grep -qw overlay /proc/filesystems || { echo "the kernel has no overlay file system: modprobe overlay" >&2; exit 6; }
# Source: sysctl.d(5): the last file by name counts, and `99-sysctl.conf` is /etc/sysctl.conf. systemd-sysctl sets what
# the next boot will set.
sed 's/$/ = 1/' "$cluster/kernel" > "$cluster/sysctl"
put "$cluster/sysctl" /etc/sysctl.d/99-zz-kubernetes.conf
for key in $(cat "$cluster/kernel"); do
  [ -e "/proc/sys/$key" ] || continue
  grep -q "^$key " "$added/settings" || { echo "$key $(cat "/proc/sys/$key")" >> "$added/settings"; sync_notes; }
  echo 1 > "/proc/sys/$key"
  /lib/systemd/systemd-sysctl --prefix="$key" || true
  [ "$(cat "/proc/sys/$key")" = 1 ] || {
    name=$(echo "$key" | tr / .)
    echo "$name would not be 1 after a reboot: see \`grep -r $name /etc/sysctl.d /run/sysctl.d\`" >&2; exit 6
  }
done

# Source: "Installing kubeadm", "Swap configuration": the kubelet does not start with swap unless its settings allow it.
# systemd.special(7), swap.target: at each boot it starts the swap of /etc/fstab, and systemd-gpt-auto-generator(8) finds
# partitions that are in no file. zram-tools and dphys-swapfile have services of their own. systemd.unit(5): an empty file
# masks a unit. A link to /dev/null does so, too, but whoever copies a file back onto it changes /dev/null.
if [ ! -e "$cluster/swap" ]; then
  : > "$cluster/empty"
  [ -e "$added/swaps" ] || { tail -n +2 /proc/swaps | cut -d ' ' -f 1 > "$added/swaps"; sync_notes; }
  for unit in swap.target $(systemctl list-unit-files --no-legend --state=enabled '*swap*.service' '*zram*.service' |
    cut -d ' ' -f 1); do
    put "$cluster/empty" "/etc/systemd/system/$unit"
  done
  swapoff -a
fi

# Source: "Installing kubeadm" asks for the permissive mode, as most network plugins have no policy for SELinux. Clusters
# that enforce it have dealt with that.
if [ "$(getenforce 2> /dev/null)" = Enforcing ] && ! grep -q -s Enforcing "$cluster/selinux"; then
  save /etc/selinux/config
  sed -i --follow-symlinks 's/^SELINUX=.*/SELINUX=permissive/' /etc/selinux/config
  : > "$added/enforcing"; sync_notes
  setenforce 0
fi

# Install all files except containerd's config.toml. It waits until the version is known, which avoids a dpkg prompt.
# A run of an earlier release has it among the other files.
mv -- "$cluster/files/etc/containerd/config.toml" "$cluster/config.toml" 2> /dev/null || true
save /etc/containerd/config.toml
put_all "$cluster/files"
! grep -q -E '/ca-(certificates|trust)/' "$added/files" || trust_cas
exec "$@"
