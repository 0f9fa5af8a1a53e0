"""Restart a node of kind with a new address, as happens after a restart of Docker.

Source: kind 0.33 gives nodes no fixed address, so Docker assigns addresses in the order in which containers start.
`enable_network_magic` in kind's entrypoint then updates the manifests and the API server's certificate, but not etcd's.
"""

from __future__ import annotations

import json
from dataclasses import replace
from typing import TYPE_CHECKING

from lab import cluster, containers, network, ssh, state
from lab.errors import LabError

if TYPE_CHECKING:
    from lab.state import Cluster, Node


def restart_with_new_address(known: Cluster, node: Node) -> Node:
    """Shut a node down, start it with a free address, and return it with that address."""
    if known.like != "kind" or node.role == "load-balancer":
        raise LabError(
            f"{node.name} has a fixed address: only nodes that imitate kind can change theirs",
            remedy="python -m lab up --name OTHER --like kind",
        )
    with state.lock(f"cluster-{known.name}"):
        moved = replace(node, address=known.free_address())
        docker = cluster.daemon()
        docker.run("stop", node.name)
        docker.run("network", "disconnect", network.NAME, node.name)
        docker.run("network", "connect", f"--ip={moved.address}", network.NAME, node.name)
        changed = replace(known, addresses={**known.addresses, node.name: moved.address}).save()
        docker.run("start", node.name)
        containers.wait_for_boot(docker, moved, "containerd")
        ranges = json.loads((changed.directory / cluster.POD_RANGES).read_text())
        host_keys = {
            each.name: cluster.provision(docker, changed, each, cluster.node_script(changed, each, ranges))
            for each in changed.kubelets()
        }
        ssh.write(changed, host_keys)
    return moved
