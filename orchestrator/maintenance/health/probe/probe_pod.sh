# Find a probe pod on its host, and run the host's programs in its network namespace.
# `find_pod UID` sets `$pid` to the pod's pause process. If that is of no use, it prints the section `impossible`.
# Source: kubelet, `ToSystemd`: the control group has the pod's UID, with `_` for `-` under systemd.
. ./cluster/facts/frame.sh
find_pod() {
  pid=
  for file in $(grep -l -s -F -e "pod$1" -e "pod$(echo "$1" | tr - _)" /proc/[0-9]*/cgroup); do
    process=${file%/cgroup}
    if grep -q -s -x pause "$process/comm" && [ -s "$process/root/etc/resolv.conf" ]; then pid=${process#/proc/}; fi
  done
  [ -n "$pid" ] || { heading impossible; echo "the pod's process is not visible on the host" | body; return 1; }
  error=$(in_pod true 2>&1) || { heading impossible; echo "$error" | body; return 1; }
}
in_pod() { nsenter --net="/proc/$pid/ns/net" "$@"; }
# Source: containerd, `defaultIfName`, and CRI-O's ocicni, `DefaultInterfaceName`: a pod's interface is eth0.
pod_mtu() { in_pod ip -o link show dev eth0 2> /dev/null | sed -n 's/.* mtu \([0-9][0-9]*\) .*/\1/p'; }
