"""Extra machines for a cluster: bare ones with sshd and apt that can become nodes, and VMs that join as workers."""

from __future__ import annotations

import json
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from lab import cluster, containers, images, podnetwork, progress, ssh, state, systempackages
from lab.errors import LabError
from lab.state import Node

if TYPE_CHECKING:
    from collections.abc import Mapping

    from lab.docker import Docker
    from lab.state import Cluster


def add(name: str, beside: str) -> Node:
    """Start a bare machine from a cluster's node image, and return it once it is reachable over SSH."""
    state.check_name(name)
    with state.lock(f"cluster-{beside}"):
        made = _cluster(beside)
        _refuse_taken(name)
        machine = Node(name, "machine", made.free_address())
        runs_on = cluster.daemon()
        made.save_machines((*made.machines(), machine))
        with progress.step(f"starting {name}, {machine.address}"):
            containers.boot(runs_on, made, machine)
        with progress.step(f"making {name} a bare machine"):
            systempackages.serve()
            ranges = _ranges(made)
            ssh.add(made, machine, cluster.provision(runs_on, made, machine, _script(made, machine, ranges)))
            _route(runs_on, made, ranges)
    return machine


def remove(name: str) -> None:
    """Remove a machine, whether it has joined the cluster or not; its Node object stays."""
    beside, machine = cluster.find_node(name)
    if machine.role != "machine":
        raise LabError(
            f"{name} was made with the cluster {beside.name}", remedy=f"python -m lab down --name {beside.name}"
        )
    with state.lock(f"cluster-{beside.name}"):
        runs_on = cluster.daemon()
        if container := runs_on.containers(beside.name).get(name):
            runs_on.kill(container)
            runs_on.run("rm", "--force", "--volumes", container)
        ssh.forget(beside, machine)
        beside.save_machines([other for other in beside.machines() if other.name != name])
        _route(runs_on, beside, _ranges(beside))


def _cluster(name: str) -> Cluster:
    known = state.load(name)
    if known is None or known.status != "up":
        raise LabError(f"there is no cluster {name}", remedy=f"python -m lab up --name {name}")
    if known.like:
        raise LabError(
            f"{name} imitates {known.like}, so machines cannot be added", remedy="python -m lab up --name OTHER"
        )
    if known.own_kernel:
        raise LabError(f"{name} has --own-kernel, so machines cannot be added", remedy="python -m lab up --name OTHER")
    if not known.by_kubeadm:
        raise LabError(f"{name} has no kubeadm, which machines need to join", remedy="python -m lab up --name OTHER")
    if known.published or not (known.directory / cluster.POD_RANGES).exists():
        raise LabError(
            f"{name} does not use the lab's pod network, which machines need",
            remedy="python -m lab up --name OTHER, without --image",
        )
    return known


def _refuse_taken(name: str) -> None:
    if name in {host.name for known in state.clusters() for host in known.hosts()}:
        raise LabError(f"there is a {name} already", remedy=f"python -m lab machine remove {name}, or another name")


def _script(beside: Cluster, machine: Node, ranges: Mapping[str, str]) -> str:
    """Return the script that makes a bare machine of a node that was just started."""
    bare = (images.FILES / "machine.sh").read_text()
    # The network plugin's settings wait until the machine joins.
    later = "" if beside.ordinary else "mv /etc/cni/net.d/10-lab.conflist /etc/lab/\n"
    return f"{{\n{systempackages.sources()}{cluster.node_script(beside, machine, ranges)}{later}(\n{bare})\n}} >&2\n"


def _ranges(of: Cluster) -> Mapping[str, str]:
    """Return the pod range of each host.

    A machine has the range of its address's last number, so that all know their routes before it joins. The controller
    manager gives the ranges at the beginning to kind's nodes.
    """
    nodes: dict[str, str] = json.loads((of.directory / cluster.POD_RANGES).read_text())
    return nodes | {host.name: f"198.19.{host.address.rpartition('.')[2]}.0/24" for host in of.machines()}


def _route(runs_on: Docker, of: Cluster, ranges: Mapping[str, str]) -> None:
    """Give every host its routes, at once or with its next boot."""
    existing = runs_on.containers(of.name)
    with tempfile.TemporaryDirectory() as directory:
        for host in of.hosts():
            if host.name in ranges and host.name in existing:
                routes = Path(directory) / "routes"
                routes.write_text(podnetwork.routes(of, host, ranges))
                runs_on.run("cp", str(routes), f"{host.name}:/etc/lab/routes")
                runs_on.succeeds("exec", host.name, "sh", "/etc/lab/routes")
