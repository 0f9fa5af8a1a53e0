"""What the lab does differently for a cluster that imitates an installer."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lab import containers
from lab.like import kind, kubespray, minikube

if TYPE_CHECKING:
    from collections.abc import Sequence

    from lab.docker import Docker
    from lab.layers import Image
    from lab.state import Cluster, Node

#: A machine comes back after each reboot, and stays off after `docker stop`.
_LIKE_A_MACHINE = "unless-stopped"


def node_image(like: str, version: str) -> Image:
    """Build the node image of an imitation."""
    builders = {"kind": kind.node_image, "minikube": minikube.node_image, "kubespray": kubespray.node_image}
    return builders[like](version)


def create(docker: Docker, cluster: Cluster) -> None:
    """Create an imitation of minikube or Kubespray. kind creates its own."""
    installers = {"minikube": minikube.create, "kubespray": kubespray.create}
    installers[cluster.like](docker, cluster)


def restart_policy(cluster: Cluster) -> str:
    """Return Docker's restart policy for the nodes of any cluster."""
    return {"kind": kind.RESTART_POLICY, "minikube": minikube.RESTART_POLICY}.get(cluster.like, _LIKE_A_MACHINE)


def after_boot(docker: Docker, cluster: Cluster, nodes: Sequence[Node]) -> None:
    """Do what the installer does after it starts nodes: those of minikube do not come up on their own."""
    if cluster.like != "minikube":
        return
    for node in nodes:
        containers.wait_for_boot(docker, node)
    containers.run_scripts(docker, dict.fromkeys(nodes, minikube.start_script(cluster)))
