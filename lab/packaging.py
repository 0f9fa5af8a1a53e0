"""How Kubernetes is installed on a cluster's nodes: with apt, with dnf, or as standalone binaries."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from lab import (
    aptsite,
    building,
    debs,
    dnfnodes,
    flannel,
    images,
    nodeimage,
    registry,
    releasefiles,
    state,
    systempackages,
)

if TYPE_CHECKING:
    from pathlib import Path

    from lab.layers import Image
    from lab.state import Cluster

CHOICES = ("apt", "dnf", "none")


def node_image(cluster: Cluster) -> Image:
    """Build the image of a cluster's nodes, and what they are offered."""
    with building.offering(cluster.offered):
        if cluster.ordinary:
            for archives in _pulled_images(cluster):
                registry.compressed(archives)
            return nodeimage.pulling(cluster.version)
        if cluster.packages == "none":
            releasefiles.directory(cluster.offered)
            return nodeimage.plain(cluster.version)
        return (dnfnodes.image if cluster.packages == "dnf" else nodeimage.node)(cluster.version, cluster.offered)


def _pulled_images(cluster: Cluster) -> list[Path]:
    return [*map(images.of_version, cluster.offered), images.for_tests(), flannel.archives()]


def serve(cluster: Cluster) -> None:
    """Offer the nodes the cluster's versions of Kubernetes."""
    aptsite.serve(cluster.offered)
    if cluster.ordinary:
        registry.serve(_pulled_images(cluster))
    if cluster.packages == "none":
        releasefiles.serve(cluster.offered)
    if cluster.packages == "dnf":
        others = (version for other in state.clusters() if other.packages == "dnf" for version in other.offered)
        dnfnodes.serve({*cluster.offered, *others})


def sources(cluster: Cluster) -> str:
    """Return the script that shows a node where the packages of Kubernetes are."""
    if cluster.packages == "none":
        return ""
    if cluster.packages == "dnf":
        text = dnfnodes.repository_file(debs.minor(cluster.version))
        return f"mkdir -p /etc/yum.repos.d\ncat > /etc/yum.repos.d/kubernetes.repo <<'FILE'\n{text}FILE\n"
    line = aptsite.source_line(debs.minor(cluster.version))
    return f"cat > /etc/apt/sources.list.d/kubernetes.list <<'FILE'\n{line}FILE\napt-get update -q >&2\n"


def system_script(cluster: Cluster, age: Literal["older", "newer"]) -> str:
    """Offer the system packages, and return the script that installs them in their older or newer versions."""
    if cluster.packages == "dnf":
        return f"set -- {age}\n{(images.FILES / 'system-rpms.sh').read_text()}"
    systempackages.serve()
    return systempackages.script(age)
