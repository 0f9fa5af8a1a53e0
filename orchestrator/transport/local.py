"""This machine as a host: when a node is the machine that this program runs on, no SSH is needed."""

from __future__ import annotations

import getpass
import ipaddress
import os
import platform
import socket
from collections.abc import Callable, Mapping
from pathlib import Path

from orchestrator.kube.model import Node
from orchestrator.local.paths import is_dir, is_file
from orchestrator.transport.process import ProcessTransport

#: The environment variables that an SSH login would have too.
_LOGIN_VARIABLES = frozenset({"HOME", "USER", "LOGNAME", "SHELL", "LANG", "TZ"})
#: Source: login.defs(5), ENV_SUPATH.
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class LocalTransport(ProcessTransport):
    """Runs commands on this machine."""

    def __init__(self, env: Mapping[str, str] | None = None) -> None:
        super().__init__("this machine", env)

    @property
    def user(self) -> str:
        return "root" if os.geteuid() == 0 else getpass.getuser()


def login_transport() -> LocalTransport:
    """Return a transport with the environment of a login, without this process's KUBECONFIG and credentials."""
    variables = {
        name: value for name, value in os.environ.items() if name in _LOGIN_VARIABLES or name.lower().endswith("_proxy")
    }
    return LocalTransport({**variables, "PATH": _PATH})


def is_this_machine(node: Node, *, root: Path = Path("/")) -> bool:
    """Return whether `node` is this machine."""
    has_kubelet = is_dir(root / "var/lib/kubelet")
    if not has_kubelet:  # such as in a container that shares the node's network, which needs SSH
        return False
    has_local_address = any(_is_local(address.address) for address in node.addresses)
    if not has_local_address:
        return False
    # Do not require both: after a reboot, the Node keeps the old boot ID until its kubelet reports.
    return node.name == platform.node().lower() or shares_kernel(node, root=root)


def shares_kernel(node: Node, *, root: Path = Path("/")) -> bool:
    """Return whether `node` and this process run on the same kernel, even if one of them is in a container."""
    boot = root / "proc/sys/kernel/random/boot_id"
    return is_file(boot) and boot.read_text().strip() == node.boot_id


def can_run_locally(*, is_root: bool, prefers_ssh: bool, can_prompt: bool, has_sudo: Callable[[], bool]) -> bool:
    """Return whether commands for this machine's node run without SSH: as root, or with sudo."""
    if is_root:
        return True
    if prefers_ssh:  # the user passed `--ssh`, for example because their key logs in as root
        return False
    return can_prompt or has_sudo()  # someone can type sudo's password, or it needs none


def _is_local(address: str) -> bool:
    """Return whether this machine has the address: if so, packets to it also come from it. Sends nothing."""
    # Source: connect(2) on datagram sockets; ip(7). Binding to the address would prove nothing where
    # net.ipv4.ip_nonlocal_bind is set, as for keepalived.
    try:
        family = socket.AF_INET if ipaddress.ip_address(address).version == 4 else socket.AF_INET6
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((address, 9))  # any port will do
            return ipaddress.ip_address(probe.getsockname()[0]) == ipaddress.ip_address(address)
    except ValueError, OSError:  # a name, or no route
        return False
