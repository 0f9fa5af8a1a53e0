"""List the pods of several namespaces."""

from __future__ import annotations

from orchestrator.kube.causes import pods_in
from orchestrator.kube.model import Pod
from orchestrator.kube.protocols import KubeReader


def pods_in_namespaces(reader: KubeReader, namespaces: set[str]) -> list[Pod]:
    """Return all pods of these namespaces."""
    pods: list[Pod] = []
    for namespace in sorted(namespaces):
        pods += pods_in(reader, namespace)
    return pods
