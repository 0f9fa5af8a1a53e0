"""Read the static pods and files that the operator ("the site") has added to kubeadm's on a host, such as kube-vip."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cluster.facts.host_manifests import HOST_MANIFESTS, parse_host_manifests
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.maintenance.kubeadm.site.facts import PATHS, Listing, SiteInventory, parse_paths, take_inventory


def read_pods(reader: ClusterReader, node: str) -> tuple[Manifest, ...]:
    """Return all manifests that the kubelet of a host reads."""
    return parse_host_manifests(reader.ask(node, HOST_MANIFESTS)).active


def read_inventory(reader: ClusterReader, node: str) -> SiteInventory:
    """Return what a control plane node has besides what kubeadm writes."""
    return take_inventory(read_pods(reader, node), reader.layout(node).pki)


def list_paths(reader: ClusterReader, host: str, paths: Sequence[str]) -> Listing:
    """Return what exists at these paths."""
    if not paths:
        return Listing(existing=(), checksums={}, entries={})
    return parse_paths(host, reader.ask(host, PATHS, *paths))
