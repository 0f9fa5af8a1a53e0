"""A trial as text and as JSON, for `status` and `upgrade`."""

from __future__ import annotations

from orchestrator.cluster.facts.emulation import Trial
from orchestrator.cluster.unfinished.facts import END_TRIAL
from orchestrator.kube.versions import minor
from orchestrator.output.bodies import iso
from orchestrator.output.text import ago, day
from orchestrator.upgrade.trial.schema import TrialShape

WAYS_OUT = "\n".join(END_TRIAL)


def describe(trial: Trial, now: float) -> str:
    """Say since when the trial is on, and which version is emulated."""
    since = "" if trial.since is None else f" since {day(trial.since)} ({ago(now - trial.since)})"
    return f"on{since}: control planes behave like {minor(trial.emulated)}"


def document(trial: Trial | None) -> TrialShape | None:
    """Return the trial for a JSON document."""
    return TrialShape(minor(trial.emulated), iso(trial.since)) if trial else None
