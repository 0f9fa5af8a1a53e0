"""Hosts that the lab starts without kind, as containers like kind's nodes."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

from lab import network
from lab.docker import LABEL
from lab.processes import wait_for

if TYPE_CHECKING:
    from collections.abc import Mapping

    from lab.docker import Docker
    from lab.state import Cluster, Node

_BOOTED_S = 60
# Source: kind 0.33, `runArgsForNode` and `commonArgs` of its docker provider.
_LIKE_A_NODE = (
    *("--tty", "--privileged", "--security-opt=seccomp=unconfined", "--security-opt=apparmor=unconfined"),
    *("--tmpfs=/tmp", "--tmpfs=/run", "--volume=/var", "--volume=/lib/modules:/lib/modules:ro"),
    *("--init=false", "--cgroupns=private", f"--add-host=host.docker.internal:{network.GATEWAY}"),
)


def identity(cluster: Cluster, host: Node) -> tuple[str, ...]:
    """Return the options of `docker run` that give a container its name and address in a cluster."""
    return (
        *("--detach", "--restart=unless-stopped", f"--name={host.name}", f"--hostname={host.name}"),
        *(f"--network={network.NAME}", f"--ip={host.address}", f"--dns={network.NOWHERE}"),
        f"--label={LABEL}={cluster.name}",
    )


def boot(docker: Docker, cluster: Cluster, host: Node) -> None:
    """Start a host from the cluster's image, and wait until its sshd runs."""
    docker.run("run", *identity(cluster, host), *_LIKE_A_NODE, cluster.image)
    wait_for_boot(docker, host)


def boot_all(docker: Docker, cluster: Cluster) -> list[Node]:
    """Start all hosts of a cluster but its load balancer, in parallel, and return them."""
    hosts = [node for node in cluster.nodes() if node.role != "load-balancer"]
    with ThreadPoolExecutor(len(hosts)) as pool:
        list(pool.map(lambda node: boot(docker, cluster, node), hosts))
    return hosts


def run_scripts(docker: Docker, scripts: Mapping[Node, str]) -> None:
    """Run a script on each host, in parallel."""
    with ThreadPoolExecutor(len(scripts) or 1) as pool:
        list(pool.map(lambda node: docker.run("exec", "-i", node.name, "sh", "-eu", stdin=scripts[node]), scripts))


def wait_for_boot(docker: Docker, host: Node, unit: str = "ssh") -> None:
    """Wait until a service of a host runs."""
    wait_for(
        f"{host.name} to boot",
        lambda: docker.succeeds("exec", host.name, "systemctl", "is-active", "--quiet", unit),
        timeout_s=_BOOTED_S,
        remedy=f"docker logs {host.name}",
    )
