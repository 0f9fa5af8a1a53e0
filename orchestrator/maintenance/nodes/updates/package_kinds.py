"""Which packages are kept back, which disrupt pods, and which need a reboot. Pure."""

from __future__ import annotations

import re

from orchestrator.cluster.facts.packages import DEPENDENCIES, KUBERNETES_BINARIES

#: Container runtimes and their helpers.
RUNTIME = (
    *("containerd", "containerd.io", "runc", "crun", "cri-o", "cri-o-runc", "conmon", "cri-dockerd"),
    *("docker.io", "docker-ce", "docker-ce-cli", "docker-engine", "moby-engine", "moby-containerd", "moby-runc"),
)
#: The packages of k3s and RKE2. Source: their `install.sh`: the repositories stay enabled, and exclude nothing.
RANCHER = ("rke2-server", "rke2-agent", "rke2-common", "rke2-selinux", "k3s-selinux")
#: Packages that are only updated if `--packages` lists them.
KEPT_BACK = (*KUBERNETES_BINARIES, *DEPENDENCIES, *RUNTIME, *RANCHER)
#: The runtime packages without a daemon that an update would restart.
_RUNTIME_HELPERS = frozenset({"runc", "crun", "cri-o-runc", "conmon", "docker-ce-cli", "moby-runc"})
_RUNTIME_DAEMONS = frozenset(RUNTIME) - _RUNTIME_HELPERS
#: Packages whose update restarts the kubelet or the container runtime.
_SERVICES = frozenset({"kubelet", *_RUNTIME_DAEMONS, *RANCHER})

#: Packages whose update may briefly interrupt the network of the host and its pods.
_NETWORK = frozenset(
    {
        *("netplan.io", "ifupdown", "ifupdown2", "network-manager", "NetworkManager", "systemd-networkd"),
        *("iptables", "iptables-nft", "iptables-services", "iptables-persistent", "nftables", "firewalld", "ufw"),
    }
)

#: Packages whose update only takes effect after a reboot. Others request a reboot in their maintainer scripts.
#: Source: `/etc/kernel/postinst.d/unattended-upgrades` for kernels; `NEED_REBOOT` in `needs_restarting.py` of
#: dnf-plugins-core 4.3, plus Debian's names for them; needrestart 3.6, which compares the microcode.
_NEEDS_REBOOT = re.compile(
    r"linux-image-.*|kernel(-rt)?(-core)?|libc6|glibc|systemd|dbus(-broker|-daemon)?|linux-firmware"
    r"|intel-microcode|amd64-microcode|microcode_ctl"
)


def is_disruptive(package: str) -> bool:
    """Return whether the package's update restarts the container runtime, the kubelet or the network."""
    return package in _SERVICES | _NETWORK


def requires_reboot(package: str) -> bool:
    """Return whether the package's update only takes effect after a reboot."""
    return _NEEDS_REBOOT.fullmatch(package) is not None
