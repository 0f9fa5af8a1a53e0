"""Decide whether a stored run may still be resumed or undone.

A run is *superseded* if the cluster or a later run has overtaken it. All that remains is to clean up after it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.inventory import is_of_cluster
from orchestrator.engine.actions import Actions, Tools, action_type
from orchestrator.engine.journal import Contents
from orchestrator.engine.plan import StepEffect, display_title
from orchestrator.engine.runner import with_typed_params
from orchestrator.errors import FactUnreadable, Superseded
from orchestrator.features import Assumes, load, run_kind
from orchestrator.maintenance.lock_location import LockLocation, lock_location
from orchestrator.maintenance.runs.stored import assumptions, facts
from orchestrator.maintenance.runs.stored.later_runs import why_overtaken
from orchestrator.messages import suggest

_MAX_REASONS = 5


@dataclass(frozen=True, slots=True)
class Validity:
    """The result of comparing a run with its cluster."""

    reasons: tuple[str, ...] = ()  # why the run is superseded; none if it is valid
    lost_nodes: frozenset[str] = frozenset()  # those of its nodes that were deleted or replaced
    needs_api: bool = False  # the nodes could not be read, so the comparison is incomplete

    @property
    def why_superseded(self) -> str:
        """The reasons in one line; "" for a valid run."""
        return "; ".join(self.reasons[:_MAX_REASONS])


def check(app: Connection, run: Contents, *, for_undo: bool = False) -> Validity:
    """Compare a run with the cluster and with later runs."""
    for_undo = for_undo or bool(run.plan.undone_run)
    if run.state == "released" and run.superseded:  # it was only cleaned up, and must never be undone after all
        known_reasons = [run.superseded]
    else:
        known_reasons = [*_of_ca(app, run, for_undo=for_undo), why_overtaken(run)]
    try:
        plan = with_typed_params(run.plan, Actions(Tools()))
    except FactUnreadable:  # the steps of a newer version. They cannot be resumed, but their cordons can be removed
        return Validity(tuple(filter(None, known_reasons)))
    stored = assumptions.stored_run(run, plan, for_undo=for_undo)
    # An undo has no later chance to compare, so it waits for an API server that it will need anyway.
    with_api = (for_undo and lock_location(plan) is LockLocation.API) or assumptions.api_responds(app, plan)
    now = assumptions.read_state(app, plan, with_api=with_api, with_members=True)
    reasons = [*facts.differences(stored, now), *known_reasons]
    if Assumes.ETCD in stored.assumes and (now.nodes is None or now.members is None) and not any(reasons):
        reasons.append(run.superseded)  # what was seen earlier still counts if it cannot be read now
    if why_superseded := run_kind(plan.kind).why_superseded:
        reasons.append(load(why_superseded)(app, run, for_undo=for_undo))
    return Validity(
        reasons=tuple(filter(None, reasons)),
        lost_nodes=frozenset(facts.lost_nodes(stored, now)),
        needs_api=bool(stored.assumes) and now.nodes is None,
    )


def _of_ca(app: Connection, run: Contents, *, for_undo: bool) -> Iterator[str]:
    """Data from before a CA replacement must not come back, whether it is a snapshot or what a restore has kept."""
    has_started_etcd = assumptions.kind_of_work(run.plan).has_started_etcd
    if not has_started_etcd or is_of_cluster(run, app.session):
        return
    if for_undo or not load(has_started_etcd)(run.plan, run.history):
        yield "the CA has been replaced since"


def refusal(run: Contents, validity: Validity, verb: str) -> Superseded:
    """Return the error that says what has changed, and how to clean up. `verb` is `resumed` or `undone`."""
    plan = run.plan
    hints = []
    if not run.ended:
        hints.append(f"to clean up what it left: {suggest.orchestrator('undo', run.run, '--abandon')}")
    if run_kind(plan.kind).undo_restores_data and _has_replaced_data(run):
        hints.append(f"to delete the old data that it kept: {suggest.orchestrator('etcd cleanup', run.run)}")
    if Assumes.ETCD in assumptions.kind_of_work(plan).assumes:
        hints.append(f"to go back to an earlier state, restore a snapshot: {suggest.orchestrator('etcd list')}")
    elif verb == "resumed" and not plan.undone_run and (command := run.meta.get("command")):
        again = suggest.orchestrator(*(word for word in command if word not in ("--yes", "-y")))
        hints.append(f"only if the work is still needed: {again}")
    else:
        hints.append(f"to check the cluster: {suggest.orchestrator('status')}")

    lines = [f"run {run.run} ({display_title(plan.title)}) is superseded, and cannot be {verb}:"]
    lines += [f"  {reason}" for reason in validity.reasons[:_MAX_REASONS]]
    if more := len(validity.reasons[_MAX_REASONS:]):
        lines.append(f"  and {more} more")
    return Superseded("\n".join(lines), remedy="\n".join(hints))


def _has_replaced_data(run: Contents) -> bool:
    started = (action_type(step.action) for step in run.plan.steps() if step.id in run.history)
    return any(action and action.Params.CHANGES is StepEffect.DATA for action in started)
