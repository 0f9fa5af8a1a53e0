"""`resume --accept Unhealthy=SUBJECT`: excuse a node or a workload for the rest of a run.

A run compares the cluster's health with a baseline from before its first change, and fails if something has become
unhealthy. The accepted names are written to its journal, where the health checks of the resumed run find them.
"""

from __future__ import annotations

import time
from collections.abc import Sequence

from orchestrator.accepting import accepted_subjects
from orchestrator.engine import journal, runs
from orchestrator.engine.journal import Contents
from orchestrator.errors import BadUsage
from orchestrator.maintenance.declared_checks import parse_accept
from orchestrator.maintenance.health.gates.excuses import ACCEPTED, UNHEALTHY, AcceptedSubjects, accepted_in, subject_of
from orchestrator.maintenance.health.verification.notes import RunBaseline, baseline_of
from orchestrator.messages.spelling import did_you_mean


def accept_unhealthy(run: str, values: Sequence[str]) -> None:
    """Record the subjects of `--accept` in the journal of the run that checks the cluster's health.

    If `run` is a playbook, each of its commands has a separate run and journal, so they go to the unfinished one.
    """
    parse_accept("resume", values)  # raises for any other name
    subjects = accepted_subjects(values, UNHEALTHY.name)
    lacks_subject = not subjects or "" in subjects
    if lacks_subject:
        remedy = f"write --accept {UNHEALTHY.name}=NODE, or --accept {UNHEALTHY.name}=NAMESPACE/NAME"
        raise BadUsage(f"--accept {UNHEALTHY.name} needs the name of a node or a workload", remedy=remedy)
    _record_subjects(_unfinished_step_run(run) or run, subjects)


def _unfinished_step_run(playbook_run: str) -> str | None:
    """Return the run of the step in which a playbook stopped; None if there is none, as for any other kind of run."""
    return next((run.id for run in runs.listing() if run.playbook == playbook_run and run.open), None)


def _record_subjects(run: str, subjects: Sequence[str]) -> None:
    contents = journal.read(runs.directory(run))
    if contents.ended:  # no step is left to resume
        return
    baseline = baseline_of(contents.history)  # the health before the run
    if baseline is None:
        raise BadUsage(f"run {run} has no health baseline, so there is nothing to accept", remedy="leave out --accept")
    for subject in subjects:
        _require_known(subject, contents, baseline)
    with runs.open_journal(run, time.time) as opened:
        all_subjects = dict.fromkeys((*accepted_in(opened.history), *subjects))
        opened.note(ACCEPTED, AcceptedSubjects(subjects=tuple(all_subjects)))


def _require_known(subject: str, contents: Contents, baseline: RunBaseline) -> None:
    """Refuse a misspelled name, which would cost another timeout."""
    if baseline.health is None:
        return
    names = {*baseline.health.nodes, *contents.plan.nodes(), *map(subject_of, baseline.health.workloads)}
    # A subject that an error of this run has suggested is valid, even if it is not in the baseline.
    errors = (record for record in journal.records(runs.directory(contents.run)) if record["kind"] == "failed")
    was_suggested = any(f"{UNHEALTHY.name}={subject}" in error["remedy"].split() for error in errors)
    if subject not in names and not was_suggested:
        remedy = did_you_mean(subject, names, otherwise="use a node's name, or a workload's NAMESPACE/NAME")
        raise BadUsage(f'run {contents.run} knows no node or workload "{subject}"', remedy=remedy)
