"""SSH access to the nodes, with one client key and host keys that are known before the first connection."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from lab import cache, docker
from lab.processes import run

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from lab.state import Cluster, Node

#: A busy emulated machine takes more than the usual 5 s for sshd's banner, and so can `docker exec`.
_SLOW_CONNECT_S = 30


def client_key() -> Path:
    """Return the private key that every node accepts for root. The public key is next to it."""
    return cache.artifact("ssh-key", [Path(__file__).name], _make_key) / "id_ed25519"


def public_key() -> str:
    """Return the line for a node's authorized_keys."""
    return client_key().with_suffix(".pub").read_text()


def _make_key(out: Path) -> None:
    run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "rehearsal-lab", "-f", str(out / "id_ed25519")])


def known_hosts(cluster: Cluster) -> Path:
    """Return the path of the file with the host keys of a cluster's nodes."""
    return cluster.directory / "known_hosts"


def config(cluster: Cluster) -> Path:
    """Return the path of a configuration with every node in it: `ssh -F FILE NODE`."""
    return cluster.directory / "ssh_config"


def write(cluster: Cluster, host_keys: Mapping[str, str]) -> None:
    """Write down what ssh needs: how to reach each node, and the host keys that it showed over `docker exec`.

    Args:
        cluster: Whose nodes.
        host_keys: Node -> the contents of its ssh_host_*_key.pub files.
    """
    nodes = [node for node in cluster.nodes() if node.name in host_keys]
    known_hosts(cluster).write_text("".join(_known(node, host_keys[node.name]) for node in nodes))
    common = {
        "User": "root",
        "IdentityFile": client_key(),
        "IdentitiesOnly": "yes",
        "UserKnownHostsFile": known_hosts(cluster),
        "StrictHostKeyChecking": "yes",
        "ConnectTimeout": 5,
        "LogLevel": "ERROR",
    }
    if cluster.like == "kind":
        common |= {"ProxyCommand": _sshd_on_demand(), "ConnectTimeout": _SLOW_CONNECT_S}
    if cluster.own_kernel:
        common["ConnectTimeout"] = _SLOW_CONNECT_S
    everyone = "Host *\n" + "".join(f"  {key} {value}\n" for key, value in common.items())
    config(cluster).write_text("".join(map(_host, nodes)) + everyone)


def _sshd_on_demand() -> str:
    """Return a command that serves one connection to a node on which, as in kind, nothing listens on port 22."""
    daemon = docker.current()
    client = ["docker", *([f"--host=unix://{daemon.socket}"] if daemon and daemon.socket else [])]
    # Without a peer's address, a login through PAM takes over 20 s.
    serve = "mkdir -p /run/sshd; exec /usr/sbin/sshd -i -o UsePAM=no"
    return shlex.join([*client, "exec", "-i", "%n", "sh", "-c", serve])


def add(cluster: Cluster, machine: Node, host_keys: str) -> None:
    """Write down what ssh needs for one more machine."""
    forget(cluster, machine)
    with known_hosts(cluster).open("a") as file:
        file.write(_known(machine, host_keys))
    config(cluster).write_text(_host(machine) + config(cluster).read_text())


def forget(cluster: Cluster, machine: Node) -> None:
    """Undo `add`."""
    known = known_hosts(cluster).read_text().splitlines(keepends=True)
    known_hosts(cluster).write_text("".join(line for line in known if not line.startswith(f"{machine.name},")))
    config(cluster).write_text(config(cluster).read_text().replace(_host(machine), ""))


def _known(node: Node, host_keys: str) -> str:
    keys = (" ".join(line.split()[:2]) for line in host_keys.splitlines())
    return "".join(f"{node.name},{node.address} {key}\n" for key in keys)


def _host(node: Node) -> str:
    return f"Host {node.name} {node.address}\n  HostName {node.address}\n"


def command(cluster: Cluster, node: str, remote: Sequence[str] = ()) -> list[str]:
    """Return the command line that reaches a node. Several words arrive as they are, a single one is a shell line."""
    line = [remote[0] if len(remote) == 1 else shlex.join(remote)] if remote else []
    return ["ssh", "-F", str(config(cluster)), node, *line]


def become(cluster: Cluster, node: str, remote: Sequence[str]) -> NoReturn:
    """Turn this process into ssh."""
    argv = command(cluster, node, remote)
    os.execvp(argv[0], argv)  # noqa: S606 - the arguments are our own
