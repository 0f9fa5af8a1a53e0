"""The text above the confirmation of a restore or a rebuild."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import UTC, datetime

from orchestrator.accepting import shown_name
from orchestrator.commands.etcd.restore.snapshot_time import last_heartbeat
from orchestrator.commands.etcd.restore.steps import CompareStates, PutOldDataBack, SwapData
from orchestrator.engine.plan import Plan
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.output.text import short_duration, wrap_to_terminal

_DATA_LOSS = "Data loss: everything written to the cluster after the snapshot"
_API_DOWNTIME = "Downtime:  the API, usually less than a minute"


def restore_summary(
    plan: Plan, verified: VerifiedSnapshot, downtime: str, *, accepted: Collection[str], now: float
) -> str:
    """Describe a restore: which snapshot, what is lost, and what happens in which order."""
    params = next(plan.steps_of(CompareStates.Params)).params
    steps = [f"Back up the current state from {step.node}" for step in plan.steps_of(TakeSnapshot.Params)]
    swap = f"Switch etcd to {params.new_data_dir}" if params.new_data_dir else "Replace etcd's data"
    steps += [
        f"Stop the control plane and etcd on {', '.join(sorted(plan.nodes()))}",
        f"{swap}, and keep the old data for an undo",
        "Start etcd, then the control plane",
    ]
    head = [
        f"restore etcd from {params.snapshot_name}",
        f"Taken:     {_when_taken(verified, now)}",
        _DATA_LOSS,
        _API_DOWNTIME,
        *wrap_to_terminal(f"Workload downtime: {downtime}", 2),
        *_data_directories(plan),
    ]
    return layout(head, steps, accepted)


def restore_undo_consequences(undo: Plan) -> list[str]:
    """Say what the undo of a restore costs. It costs nothing if etcd has never run on the restored data."""
    if any(step.params.etcd_was_started for step in undo.steps_of(PutOldDataBack.Params)):
        return ["Data loss: everything written to the cluster since the restore", _API_DOWNTIME]
    return []


def rebuild_undo_consequences(undo: Plan) -> list[str]:
    """Say what the undo of a rebuild costs. With `--abandon`, it leaves the control plane alone."""
    if any(step.action == "rebuild.undo" for step in undo.steps()):
        return ["Downtime:  the API, until you rebuild the control plane again"]
    return []


def _when_taken(verified: VerifiedSnapshot, now: float) -> str:
    if verified.record:
        return _time(verified.record.at, now)
    heartbeat = last_heartbeat(verified.path, has_checksum=verified.has_checksum)
    if heartbeat is None:
        return "unknown"
    return f"about {_time(heartbeat, now)}, judging by its Leases"


def _data_directories(plan: Plan) -> list[str]:
    """Return a line for each directory whose data the restore replaces, with the nodes that have it."""
    nodes: dict[str, list[str]] = {}
    for step in plan.steps_of(SwapData.Params):
        nodes.setdefault(step.params.data_dir, []).append(step.node)
    return [f"Data:      {path} on {', '.join(sorted(names))}" for path, names in nodes.items()]


def rebuild_summary(plan: Plan, snapshot: str, record: Record | None, *, accepted: Collection[str], now: float) -> str:
    """Describe a rebuild on new machines."""
    head = [
        f"rebuild the control plane from {snapshot}",
        f"Taken:     {_time(record.at, now) if record else 'unknown'}",
        _DATA_LOSS,
    ]
    steps = [
        f"Install the recovery set and the snapshot on {', '.join(plan.nodes())}",
        "Start etcd, then the control plane",
        "Wait for the kubelets, including those of surviving workers",
    ]
    return layout(head, steps, accepted)


def layout(head: Sequence[str], steps: Sequence[str], accepted: Collection[str]) -> str:
    """Join the first lines, the numbered steps, and the names from --accept."""
    lines = [*head, *(f"  {number}. {step}" for number, step in enumerate(steps, start=1))]
    if accepted:
        lines.append(f"Accepted:  {', '.join(map(shown_name, accepted))}")
    return "\n".join([*lines, ""])


def _time(at: float, now: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%d %H:%M} UTC ({short_duration(now - at)} ago)"
