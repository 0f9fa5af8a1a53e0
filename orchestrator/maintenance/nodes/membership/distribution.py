"""Nodes are added and removed with kubeadm, so other distributions are refused."""

from collections.abc import Iterable

from orchestrator.errors import Refused
from orchestrator.kube import rancher
from orchestrator.kube.model import Node


def refuse_rancher(nodes: Iterable[Node]) -> None:
    """Refuse a k3s or RKE2 cluster, and explain how its nodes join and leave."""
    if distribution := rancher.distribution(nodes):
        raise Refused(f"this cluster runs {distribution.name}, not kubeadm", remedy=distribution.joining_and_leaving)
