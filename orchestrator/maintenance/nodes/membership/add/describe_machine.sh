# Print what decides whether this host can become a node, and how far the plan has come on it.
# $1 the plan's name; $2 … further ports that must be free
# `$added` is the directory where the plan records its changes to this host. `$data` is etcd's data directory. `$state`
# is /var/lib/orchestrator. `$more_ports` are those of the kubelet, the controller manager and the scheduler.
. ./maintenance/nodes/membership/add/paths.sh
. ./cluster/facts/frame.sh
. ./cluster/facts/kubeconfig.sh
. ./cluster/facts/processes.sh
. ./maintenance/kubeadm/components/occupied.sh
. ./maintenance/nodes/updates/os_family.sh
set -u
family=$(os_family)
use_addition "$1"; shift
# The first boot of a new machine sets its name and installs packages while SSH already responds.
timeout 20 systemctl is-system-running --wait > /dev/null 2>&1
ask boot systemctl is-system-running
ask name uname -n
ask next_name grep -v '^#' /etc/hostname
ask system sh -c '. /etc/os-release; echo "$PRETTY_NAME"'
ask family echo "$family"
ask architecture uname -m
ask selinux getenforce
ask init cat /proc/1/comm
ask cpus nproc
ask memory sed -n 's/^MemTotal: *\([0-9]*\) kB/\1/p' /proc/meminfo
ask free sh -c 'df -P -B1 /var | awk "END { print \$4 }"'
ask cgroup stat -f -c %T /sys/fs/cgroup
ask containerd sh -c 'containerd --version | cut -d " " -f 3'
ask offered sh -c 'apt-cache policy containerd | sed -n "s/^ *Candidate: //p"'
ask kubeadm sh -c 'apt-cache madison kubeadm | cut -d "|" -f 2'
# The zones that apply to something. Source: firewall-cmd(1): names of zones begin a line; the default zone has the rest.
zones() {
  for zone in $({ firewall-cmd --get-default-zone; firewall-cmd --get-active-zones; } | sed 's/ .*//' | sort -u); do
    firewall-cmd --zone="$zone" --list-all
  done
}
if [ ! -e "$added/own" ] && systemctl is-active --quiet firewalld; then ask firewalld zones; fi
[ ! -e /sys/class/net/cni0 ] || heading bridge
ask authority kubeconfig_pem /etc/kubernetes/kubelet.conf certificate-authority
# The names of other plans that have claimed this host.
heading others
for other in "$state"/*/added/own; do
  [ ! -e "$other" ] || [ "$other" = "$added/own" ] || echo "$other" | cut -d / -f 5
done | body
for mark in own prepared joining joined; do [ ! -e "$added/$mark" ] || heading "$mark"; done
if [ ! -e "$added/own" ]; then
  occupied "$data" $more_ports "$@" | while read -r file; do heading occupied "$file"; done
fi
heading end
