"""The result of `unmanaged`, as text and as JSON."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator import suggest
from orchestrator.commands.unmanaged.schema import UnmanagedPods, UnmanagedShape
from orchestrator.maintenance.drain_rules.unmanaged import PodOutcome, Unmanaged, UnmanagedResult
from orchestrator.output.bodies import build
from orchestrator.output.text import columns, count
from orchestrator.text import names


def unmanaged(result: UnmanagedResult, *, wide: bool = False) -> str:
    """Format the result of `unmanaged`. Static pods are only counted."""
    where = f" on {names(result.nodes)}" if result.nodes else ""
    pods = [u for u in result.pods if u.kind != "static"]
    static = len(result.pods) - len(pods)
    checked = count(result.looked_at - static, "pod")
    if pods:
        lines = [f"Unmanaged pods{where}: {len(pods)} of {checked}", "", *_unmanaged_table(pods, wide=wide), ""]
    else:
        lines = [f"No unmanaged pods{where} ({checked} checked)."]
    if static:
        lines.append(f"Not listed: {count(static, 'static pod')}, which the kubelet manages.")
    nodes = sorted({u.pod.node for u in pods} - {""})
    if nodes:
        cordon = suggest.orchestrator("cordon", nodes[0] if len(nodes) == 1 else "NODE")
        lines.append(f"To keep unmanaged pods, cordon instead of draining: {cordon}")
    elif result.looked_at > static:
        forecast = suggest.orchestrator("forecast", *(result.nodes or ["NODE"]))
        lines.append(f"A drain can still interrupt Jobs or delete local data. To check: {forecast}")
    return "\n".join(lines).rstrip()


def _unmanaged_table(pods: Sequence[Unmanaged], *, wide: bool) -> list[str]:
    header = ("POD", "NODE", "PROBLEM", "IF NODE FAILS", "IF DRAINED")
    rows = ((u.pod.key, u.pod.node or "-", _problem(u), _if_node_fails(u), _if_drained(u)) for u in pods)
    return columns(header, rows, optional=("IF NODE FAILS",), wide=wide)


def _problem(what: Unmanaged) -> str:
    owner = what.pod.controller
    if what.kind == "custom" and owner:
        return f"owned by {owner.kind} {owner.name}"
    if what.pod.move and not owner:
        return "detached by a drain"
    return "controller deleted" if owner else "no controller"


def _if_drained(what: Unmanaged) -> str:
    data = " with its emptyDir data" if what.pod.empty_dir else ""
    if what.drain.fate is PodOutcome.REFUSED:
        if not what.drain.flags:
            return "blocks the drain"
        verb = "evicts" if what.kind == "custom" else "deletes"
        return f"blocks the drain; {' '.join(what.drain.flags)} {verb} it{data}"
    if what.drain.fate is PodOutcome.OWNER_DECIDES:
        return f"evicted{data}; its owner may recreate it"
    return "stays" if what.drain.fate is PodOutcome.STAYS else f"deleted{data}"


def _if_node_fails(what: Unmanaged) -> str:
    text = "up to its owner" if what.lost.fate is PodOutcome.OWNER_DECIDES else "lost"
    return f"{text}, with its data" if what.lost.data_lost else text


def unmanaged_pods(result: UnmanagedResult) -> UnmanagedPods:
    """Return the document of `unmanaged`."""
    pods = [
        build(UnmanagedShape, u, u.pod, node=u.pod.node or None, drain_force=u.forced, node_lost=u.lost)
        for u in result.pods
    ]
    return build(UnmanagedPods, result, pods=pods)
