"""The rollout's own journal. It only makes the rollout appear in `runs` and `runs show`.

Its plan, with a wave for each stage and a lane for each cluster, is never executed. The real progress is in the
rollout's records, and `write_progress` copies it from there.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from orchestrator.commands.play.rollout.model import FleetRollout
from orchestrator.commands.play.rollout.record import RecordFile, RolloutRecord
from orchestrator.commands.play.rollout.soak import describe_samples
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import Lane, Plan, Step, StepParams, Wave
from orchestrator.errors import BadUsage, FactUnreadable

#: The steps of each cluster in the rollout's journal.
APPROVE = "rollout.approve"
PLAY = "rollout.play"
SOAK = "rollout.soak"


class _StepProgress(NamedTuple):
    started: bool
    finished: bool
    result: str


def step_id(cluster: str, action: str) -> str:
    """Return the ID of a cluster's step in the rollout's journal."""
    return f"{cluster}/{action}"


def open_journal(
    rollout: FleetRollout, file: RecordFile, meta: Mapping[str, Any], wall: Callable[[], float]
) -> Journal:
    """Open the rollout's journal. If the stages have changed since, end it, and start one for the new stages."""
    plan = _plan(rollout)
    with suppress(BadUsage, FactUnreadable):  # the earlier journal was removed, or is damaged
        if file.record.run:
            earlier = Journal.open(runs.directory(file.record.run), wall)
            if earlier.plan.digest() == plan.digest():
                return earlier
            with earlier:
                earlier.mark("ended", outcome="superseded")
    file.record.run = runs.new_id(runs.ROLLOUT_KIND, wall())
    file.save()
    return Journal.create(runs.directory(file.record.run), file.record.run, plan, meta=meta, wall=wall)


def _plan(rollout: FleetRollout) -> Plan:
    waves = []
    for stage in rollout.stages:
        actions = (APPROVE, PLAY, SOAK) if stage.approval else (PLAY, SOAK)
        lanes = []
        for name in stage.clusters:
            steps = tuple(Step(step_id(name, action), action, name, StepParams(), timeout_s=None) for action in actions)
            lanes.append(Lane(name, steps))
        waves.append(Wave(tuple(lanes)))
    return Plan(runs.ROLLOUT_KIND, rollout.title, tuple(waves))


def write_progress(rollout_journal: Journal, rollout: FleetRollout, records: RolloutRecord) -> None:
    """Add the steps that the records know about and the journal does not."""
    for name in rollout.clusters:
        record = records.clusters[name]
        approved = bool(record.approved_by)
        steps = {
            APPROVE: _StepProgress(started=approved, finished=approved, result=f"by {record.approved_by}"),
            PLAY: _StepProgress(started=record.is_claimed, finished=record.finished, result=record.run),
            SOAK: _StepProgress(started=record.finished, finished=record.soaked, result=describe_samples(record)),
        }
        for action, (has_started, has_finished, result) in steps.items():
            step = step_id(name, action)
            if has_started and step not in rollout_journal.history:
                rollout_journal.started(step, {"by": record.approved_by} if action == APPROVE else {})
            if has_finished and step not in rollout_journal.done:
                rollout_journal.finished(step, "changed", result=result)
