"""The taint that marks a node as powered off, and the pods that it removes. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from orchestrator.kube.model import Node, Pod, Taint
from orchestrator.maintenance.drain.rules import placement

#: Says that the machine has no power. Kubernetes then deletes its pods without its kubelet, and detaches its volumes.
#: Source: non-graceful node shutdown, Kubernetes 1.36. `pkg/controller/podgc/gc_controller.go`, gcTerminating: every
#: 20 s, pods that are terminating on a node with this taint are deleted, if the node is not Ready.
#: `pkg/controller/volume/attachdetach/reconciler/reconciler.go`: such a node's volumes are detached without the usual
#: 6 minutes for an unmount. The taint stays when the node returns: whoever set it must remove it.
OUT_OF_SERVICE = Taint(placement.OUT_OF_SERVICE, "nodeshutdown", "NoExecute")


def out_of_service(node: Node) -> bool:
    """Return whether the node has the taint. Its value does not matter."""
    return any((t.key, t.effect) == (OUT_OF_SERVICE.key, OUT_OF_SERVICE.effect) for t in node.taints)


def pods_evicted_by_taint(pods: Iterable[Pod]) -> tuple[Pod, ...]:
    """Return the pods that the taint removes. Static pods tolerate everything, and so do some DaemonSets."""
    return tuple(pod for pod in pods if not pod.mirror and not _tolerates_taint(pod))


def _tolerates_taint(pod: Pod) -> bool:
    return any(toleration.covers(OUT_OF_SERVICE) for toleration in pod.tolerations)
