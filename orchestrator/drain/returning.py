"""Pods whose successors a cordon does not keep off the node. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from orchestrator.drain.placement import may_return, moves

if TYPE_CHECKING:
    from orchestrator.kube.model import Pod


def ignores_cordon(pod: Pod) -> bool:
    """Return whether the next pod of the controller may start on the cordoned node, with or without the scheduler.

    Source: Kubernetes documentation, "Assigning Pods to Nodes", nodeName: the scheduler ignores such a pod.
    """
    return may_return(pod) or (pod.pinned and moves(pod))
