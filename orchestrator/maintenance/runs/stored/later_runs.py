"""Find out from this machine's journals whether later runs have overtaken a run."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace

from orchestrator.engine import runs
from orchestrator.engine.journal import Contents, Journal
from orchestrator.engine.plan import RepeatedRuns, StepParams
from orchestrator.errors import Locked
from orchestrator.features import load, run_kind
from orchestrator.maintenance.runs.stored.assumptions import kind_of_work
from orchestrator.messages.text import names

#: These flags do not change what a command does.
_COSMETIC_FLAGS = frozenset({"--yes", "-y", "--quiet", "-q", "--verbose", "-v", "--detach"})


def why_overtaken(run: Contents) -> str:
    """Return which later run has made this one obsolete; "" if none has."""
    for kind in kind_of_work(run.plan).superseded_by:
        if later := _finished_after(run, runs.journals_of(kind, run.meta.get("server", ""))):
            return f"run {later[0].run} has finished since"
    return "" if run.ended else why_repeated(run)


def why_repeated(run: Contents, same_kind: Iterable[Contents] | None = None) -> str:
    """Return which later runs have done all the work that this one has left; "" if they have not.

    `same_kind` are the cluster's runs of that kind, if the caller has read them already.
    """
    if same_kind is None:
        same_kind = runs.journals_of(run.plan.kind, run.meta.get("server", ""))
    remaining = _work(run, only_remaining=True) or _work(run)
    repeats = []
    for later in _finished_after(run, same_kind):
        if repeated := remaining & _work(later):
            remaining -= repeated
            repeats.append(later.run)
    return f"its work was done by {names(repeats)}" if repeats and not remaining else ""


def _finished_after(run: Contents, others: Iterable[Contents]) -> list[Contents]:
    finished = (other for other in others if other.state == "finished" and other.run != run.run)
    return [other for other in finished if other.active_at >= run.active_at and not must_start_over(other)]


def must_start_over(run: Contents) -> bool:
    """Return whether a run has failed in a way that no resume fixes, even one that finishes it."""
    function = run_kind(run.plan.kind).must_start_over
    return bool(function and load(function)(run))


def _work(run: Contents, *, only_remaining: bool = False) -> set[str]:
    """Return the nodes that a run maintains, or the command line if nodes do not describe its work."""
    if undone_run := run.plan.undone_run:  # `undo last` means a different run each time
        return {undone_run}
    if run_kind(run.plan.kind).repeated_by_command:
        command = run.meta.get("command") or [run.run]  # the oldest journals have none, and match no other run
        return {" ".join(word for word in command if word not in _COSMETIC_FLAGS)}
    lanes = [lane for wave in run.plan.waves for lane in wave.lanes]
    out_of_service = [
        lane
        for lane in lanes
        if any(step.with_typed_params(StepParams).params.takes_node_out_of_service for step in lane.steps)
    ]
    lanes = out_of_service or lanes  # the other lanes only prepare, check and tidy up
    return {lane.node for lane in lanes if not only_remaining or any(step.id not in run.done for step in lane.steps)}


def supersede_repeated_runs(finishing: Journal, wall: Callable[[], float]) -> None:
    """After a run's last step, mark the unfinished runs whose work it has completed."""
    same_kind = runs.journals_of(finishing.plan.kind, finishing.meta.get("server", ""))
    unfinished = [run for run in same_kind if not run.ended and not run.superseded and run.run != finishing.run]
    # The finishing run counts as finished already, and as the latest, whatever the clock says.
    with_own = [
        replace(run, last="ended", active_at=math.inf) if run.run == finishing.run else run for run in same_kind
    ]
    reasons = {run.run: why_repeated(run, with_own) for run in unfinished}
    repeated = [run for run in unfinished if reasons[run.run]]
    if repeated:
        finishing.note(RepeatedRuns.NAME, RepeatedRuns(runs=tuple(run.run for run in repeated)))
    for run in repeated:
        mark_superseded(run, reasons[run.run], wall)


def mark_superseded(run: Contents, why: str, wall: Callable[[], float]) -> None:
    """Record it in the run's journal, for `last`, `runs` and `status`. A run that is running is left alone."""
    if run.history.has_started and run.superseded != why:
        with suppress(Locked), runs.open_journal(run.run, wall) as journal:
            journal.supersede(why)
