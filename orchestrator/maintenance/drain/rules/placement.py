"""What keeps new pods off nodes. `forecast.scheduler` decides whether a certain pod fits. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from orchestrator.kube.model import CLUSTER_STOPPED, Node, Pod, Taint
from orchestrator.messages.text import names

#: Effects of taints that keep new pods away.
REPELLING = frozenset({"NoSchedule", "NoExecute"})
#: The taint of a node that has been fenced.
OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
#: How long a new node may have built-in taints.
SETTLING_S = 120.0
_UNSCHEDULABLE_TAINT = "node.kubernetes.io/unschedulable"
#: The taint of a cordoned node.
CORDON = Taint(_UNSCHEDULABLE_TAINT, "", "NoSchedule")
#: The node controller sets these taints on a node that is not ready. They say nothing new about the node.
_NOT_READY_TAINTS = frozenset({"node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"})
#: The taints that Kubernetes sets by itself, except for the cordon's. Listed one by one: users also use this prefix.
#: Source: core/v1, `well_known_taints.go`.
_BUILT_IN_TAINTS = _NOT_READY_TAINTS | {
    OUT_OF_SERVICE,
    *(f"node.kubernetes.io/{what}-pressure" for what in ("memory", "disk", "pid")),
    "node.kubernetes.io/network-unavailable",
}


@dataclass(frozen=True, slots=True)
class NodeCordon:
    """Who cordoned a node, and why."""

    owner: str  # from the record that this program stores on a node that it cordons; "" for another tool's cordon
    reason: str  # from the same record, or ""
    run: str  # the run that cordoned the node, or ""
    manager: str  # the field manager of `spec.unschedulable`, or ""; only a hint, for nodes without a record
    since: float | None  # when the node was cordoned; None if unknown

    def __str__(self) -> str:
        if self.owner:
            return f"cordoned by {self.owner}" + (f" ({self.reason})" if self.reason else "")
        return "cordoned, no owner recorded" + (f" (probably by {self.manager})" if self.manager else "")


def cordon_of(node: Node) -> NodeCordon | None:
    """Return who cordoned `node`; None if the node is schedulable."""
    # Source: the node controller adds a taint to a cordoned node within seconds, and records the time. The time of a
    # field manager is that of its last change to any field, so it comes last.
    if not node.unschedulable:
        return None
    tainted_at = next((t.since for t in node.taints if t.key == _UNSCHEDULABLE_TAINT), None)
    manager = node.cordoned_by
    manager_name = manager.name if manager else ""
    if record := node.cordon:
        return NodeCordon(record.owner, record.reason, record.run, manager_name, record.at or tainted_at)
    changed_at = manager.at if manager else None
    return NodeCordon(owner="", reason="", run="", manager=manager_name, since=tainted_at or changed_at)


def obstacles(node: Node) -> tuple[str, ...]:
    """List what keeps new pods off `node`; empty if the node is schedulable."""
    cordon = cordon_of(node)
    found = []
    redundant: set[str] = set()  # taints that only repeat an obstacle
    if cordon:
        redundant.add(_UNSCHEDULABLE_TAINT)
        found.append(str(cordon))
    if not node.ready:
        redundant |= _NOT_READY_TAINTS
        found.append(f"not Ready ({node.ready_reason})" if node.ready_reason else "not Ready")
    found += [f"taint {taint}" for taint in node.taints if taint.effect in REPELLING and taint.key not in redundant]
    return tuple(found)


def blocking_taints(node: Node, now: float) -> str:
    """List the taints by which Kubernetes or `cluster stop` keeps pods off a Ready node; "" if there are none.

    Taints that stay until somebody removes them always count. Other built-in taints, such as that for a full disk,
    only count after `SETTLING_S`, because new nodes have some briefly.
    """
    if not node.ready:
        return ""
    ready_since = max(node.created, node.ready_since or 0.0)
    taints = []
    for taint in node.taints:
        needs_manual_removal = taint.key in (OUT_OF_SERVICE, CLUSTER_STOPPED)
        age_s = now - max(ready_since, taint.since or 0.0)
        outlasted_settling = taint.key in _BUILT_IN_TAINTS and age_s > SETTLING_S
        if taint.effect in REPELLING and (needs_manual_removal or outlasted_settling):
            taints.append(str(taint))
    return ", ".join(taints)


def is_recreated(pod: Pod) -> bool:
    """Return whether a drain evicts the pod and a controller replaces it."""
    return pod.controller is not None and pod.controller.kind != "DaemonSet" and pod.deleting_since is None


def tolerates_cordon(pod: Pod) -> bool:
    """Return whether the pod's replacement tolerates the taint of a cordon.

    Source: kube-scheduler, `plugins/nodeunschedulable`: a cordoned node takes pods that tolerate its taint. Operators
    of network plugins tolerate all taints.
    """
    return is_recreated(pod) and any(toleration.covers(CORDON) for toleration in pod.tolerations)


def ignores_cordon(pod: Pod) -> bool:
    """Return whether the pod's replacement may start on a cordoned node: by a toleration, or by `spec.nodeName`.

    Source: Kubernetes documentation, "Assigning Pods to Nodes", nodeName: the scheduler ignores such a pod.
    """
    return tolerates_cordon(pod) or (pod.pinned and is_recreated(pod))


def why_no_node(others: Sequence[Node]) -> str:
    """Say for each of the `others` what keeps pods off it."""
    if not others:
        return "there is no other node"
    parts = [f"{node.name}: {'; '.join(obstacles(node)) or 'does not fit these pods'}" for node in others]
    return names(parts)
