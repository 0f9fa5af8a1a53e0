"""The holds and rollouts of a cluster, for `status`.

A hold pauses maintenance. A rollout runs a playbook on several clusters, and records its state in each as a mark.
Both are stored in the cluster's records.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from orchestrator.commands.status.schema import HoldShape, RolloutShape
from orchestrator.kube.records import Records
from orchestrator.maintenance.automation.fleet.marks import is_open, marks_in
from orchestrator.maintenance.runs.holds.model import CLUSTER, OperatorDecision, blocking_decision
from orchestrator.messages.text import printable_line
from orchestrator.output.bodies import build, utc


def _shape(hold: OperatorDecision | None) -> HoldShape | None:
    return HoldShape(hold.by, utc(hold.at), hold.reason) if hold else None


def cluster_hold(records: Records) -> HoldShape | None:
    """Return the hold on the cluster's maintenance."""
    return _shape(blocking_decision(records, CLUSTER))


def open_rollouts(records: Records) -> list[RolloutShape]:
    """Return the rollouts that are neither finished nor abandoned."""
    return [
        build(
            RolloutShape, mark, name=mark.key, updated=utc(mark.at), hold=_shape(blocking_decision(records, mark.key))
        )
        for mark in marks_in(records)
        if is_open(mark, records)
    ]


def labeled_lines(records: Records) -> Iterator[tuple[str, str]]:
    """Yield a label and a text for each hold and rollout."""
    if hold := blocking_decision(records, CLUSTER):
        yield "maintenance", f"{hold}. To lift the hold: `{hold.unhold_command}`"
    for rollout in open_rollouts(records):
        rollout_hold = blocking_decision(records, rollout.name)
        description = str(rollout_hold) if rollout_hold else _describe_rollout_state(rollout)
        yield "rollout", printable_line(f"{rollout.name}: {description}; {_state_of_this_cluster(rollout)}")


def _state_of_this_cluster(rollout: RolloutShape) -> str:
    date = rollout.updated.partition("T")[0]
    text = f"this cluster on {date}: {rollout.state}"
    if rollout.why:
        text += f" ({rollout.why})"
    if rollout.approved_by:
        text += f", approved by {rollout.approved_by}"
    return text


def summary(hold: HoldShape | None, rollouts: Sequence[RolloutShape]) -> str:
    """Describe the hold and the rollouts in a few words, for a row of the fleet table."""
    parts = [f"held by {hold.by}"] if hold else []
    parts += [f"rollout {rollout.name}: {_describe_rollout_state(rollout)}" for rollout in rollouts]
    return printable_line("; ".join(parts))


def _describe_rollout_state(rollout: RolloutShape) -> str:
    """Describe the rollout as a whole. `rollout.hold` is current, but `rollout_state` is from its last call."""
    if rollout.hold:
        return "held"
    if rollout.rollout_state == "held":  # the hold was lifted after its `play` command last ran
        return "continued"
    if rollout.rollout_state == "approval":
        return "needs approval"
    return rollout.rollout_state
