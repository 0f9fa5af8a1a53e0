"""Nodes that may have left the cluster."""

from __future__ import annotations

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import ApiNotFound
from orchestrator.kube.model import Node


def find_node(reader: ClusterReader, name: str) -> Node | None:
    """Return the node, or None if it is gone."""
    try:
        return reader.node(name)
    except ApiNotFound:
        return None
