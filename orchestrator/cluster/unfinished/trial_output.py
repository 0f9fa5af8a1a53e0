"""A trial as text and as JSON, for `status` and `upgrade`.

In a trial (`upgrade apply --trial`), the upgraded control plane emulates the previous minor version, until the user
either finishes the upgrade or rolls it back.
"""

from __future__ import annotations

from orchestrator.cluster.facts.emulation import Trial
from orchestrator.cluster.unfinished.schema import TrialShape
from orchestrator.kube.versions import minor
from orchestrator.messages import suggest
from orchestrator.output.bodies import iso
from orchestrator.output.text import day, short_duration


def ways_to_end() -> str:
    """Return the two commands that end a trial, as a hint."""
    return (
        f"to keep the new version: {suggest.orchestrator('upgrade finish')}\n"
        f"to roll back without losing data: {suggest.orchestrator('upgrade rollback')}"
    )


def describe(trial: Trial, now: float) -> str:
    """Say when the trial started, and which version is emulated."""
    since = "" if trial.since is None else f" since {day(trial.since)} ({short_duration(now - trial.since)})"
    return f"in progress{since}: the control plane emulates {minor(trial.emulated)}"


def document(trial: Trial | None) -> TrialShape | None:
    """Return the trial for a JSON document."""
    return TrialShape(minor(trial.emulated), iso(trial.since)) if trial else None
