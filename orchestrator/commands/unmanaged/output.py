"""The result of `unmanaged`, as text and as JSON.

An entry's kind is `custom` if a custom controller owns the pod. Its `drain`, `forced` and `on_node_loss` are the
consequences of a drain, of a drain with --force, and of losing the node.
"""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.commands.unmanaged.schema import ConsequenceShape, UnmanagedPods, UnmanagedShape
from orchestrator.maintenance.drain.rules.unmanaged import Consequence, PodOutcome, Unmanaged, UnmanagedResult
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.bodies import build
from orchestrator.output.text import columns, count


def text(result: UnmanagedResult, *, wide: bool = False) -> str:
    """Format the result of `unmanaged`. Static pods are only counted."""
    where = f" on {names(result.nodes)}" if result.nodes else ""
    listed_pods = [entry for entry in result.pods if entry.kind != "static"]
    static_count = len(result.pods) - len(listed_pods)
    non_static_count = result.checked - static_count
    if listed_pods:
        heading = f"Unmanaged pods{where}: {len(listed_pods)} of {count(non_static_count, 'pod')}"
        lines = [heading, "", *_unmanaged_table(listed_pods, wide=wide), ""]
    else:
        lines = [f"No unmanaged pods{where} ({count(non_static_count, 'pod')} checked)."]
    if static_count:
        lines.append(f"Not listed: {count(static_count, 'static pod')}, which the kubelet manages.")
    nodes = sorted({entry.pod.node for entry in listed_pods if entry.pod.node})
    if nodes:
        cordon = suggest.orchestrator("cordon", nodes[0] if len(nodes) == 1 else "NODE")
        lines.append(f"To keep unmanaged pods, cordon instead of draining: {cordon}")
    elif non_static_count > 0:
        forecast = suggest.orchestrator("forecast", *(result.nodes or ["NODE"]))
        lines.append(f"A drain can still interrupt Jobs or delete local data. To check: {forecast}")
    return "\n".join(lines).rstrip()


def _unmanaged_table(pods: Sequence[Unmanaged], *, wide: bool) -> list[str]:
    header = ("POD", "NODE", "PROBLEM", "IF NODE FAILS", "IF DRAINED")
    rows = (
        (entry.pod.key, entry.pod.node or "-", _problem(entry), _if_node_fails(entry), _if_drained(entry))
        for entry in pods
    )
    return columns(header, rows, optional=("IF NODE FAILS",), wide=wide)


def _problem(entry: Unmanaged) -> str:
    owner = entry.pod.controller
    if entry.kind == "custom" and owner:
        return f"owned by {owner.kind} {owner.name}"
    if entry.pod.move_record and not owner:
        return "detached by a drain"
    return "controller deleted" if owner else "no controller"


def _if_drained(entry: Unmanaged) -> str:
    data = " with its emptyDir data" if entry.pod.empty_dir else ""
    if entry.drain.outcome is PodOutcome.REFUSED:
        if not entry.drain.flags:
            return "blocks the drain"
        verb = "evicts" if entry.kind == "custom" else "deletes"
        return f"blocks the drain; {' '.join(entry.drain.flags)} {verb} it{data}"
    if entry.drain.outcome is PodOutcome.OWNER_DECIDES:
        return f"evicted{data}; its owner may recreate it"
    return "stays" if entry.drain.outcome is PodOutcome.STAYS else f"deleted{data}"


def _if_node_fails(entry: Unmanaged) -> str:
    fate = "up to its owner" if entry.on_node_loss.outcome is PodOutcome.OWNER_DECIDES else "lost"
    return f"{fate}, with its data" if entry.on_node_loss.data_lost else fate


def document(result: UnmanagedResult) -> UnmanagedPods:
    """Return the document of `unmanaged`."""
    pods = [
        build(
            UnmanagedShape,
            entry,
            entry.pod,
            node=entry.pod.node or None,
            drain=_consequence(entry.drain),
            drain_force=_consequence(entry.forced),
            node_lost=_consequence(entry.on_node_loss),
        )
        for entry in result.pods
    ]
    return build(UnmanagedPods, result, looked_at=result.checked, pods=pods)


def _consequence(consequence: Consequence) -> ConsequenceShape:
    return build(ConsequenceShape, consequence, fate=consequence.outcome.value)
