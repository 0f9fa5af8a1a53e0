"""Decide whether a backup that was resumed counts as a success."""

from __future__ import annotations

from orchestrator.engine import journal, runs
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.backups.steps import ReportDeferredFailure, known_problem
from orchestrator.output.text import short_duration

#: Long enough to fix a destination in the morning, and to finish the night's backup.
_MAX_SNAPSHOT_AGE_S = 86400.0


def why_not_successful(backup: journal.Contents) -> str:
    """Return what no resume can fix: a failed drill, an incomplete recovery set, or an old snapshot; else ""."""
    for step in backup.plan.steps_of(ReportDeferredFailure.Params):
        if problem := known_problem(step, backup.history):
            return problem
    if backup.active_at - backup.started <= _MAX_SNAPSHOT_AGE_S:
        return ""
    snapshot_steps = {step.id for step in backup.plan.steps_of(TakeSnapshot.Params)}
    records = journal.records(runs.directory(backup.run))
    starts = [record["at"] for record in records if record["kind"] == "started" and record["step"] in snapshot_steps]
    age_s = backup.active_at - max(starts, default=backup.active_at)
    return f"it was taken {short_duration(age_s)} earlier" if age_s > _MAX_SNAPSHOT_AGE_S else ""
