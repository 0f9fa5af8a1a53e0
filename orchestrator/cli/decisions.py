"""Store the operator's decision to hold, continue or abandon a run, a rollout or the maintenance of a cluster.

Decisions are kept in the cluster's `Records`, the annotations of a Lease, where runs on any machine see them.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Annotated

import typer
from msgspec.structs import replace

from orchestrator.cli.completion import complete_runs
from orchestrator.cli.context import create_app
from orchestrator.cli.fleet import FleetFlags
from orchestrator.cli.options import Common
from orchestrator.cli.output import show
from orchestrator.cli.rollout_decisions import decide_for_rollout, find_rollout_key
from orchestrator.cli.run_selection import resolve_last
from orchestrator.engine import journal, runs
from orchestrator.errors import BadUsage, Locked, Refused
from orchestrator.features import Holding, run_kind
from orchestrator.kube.records import Records
from orchestrator.maintenance.automation.fleet.marks import is_open, marks_in
from orchestrator.maintenance.runs.holds.local import save_cluster_hold
from orchestrator.maintenance.runs.holds.model import (
    CLUSTER,
    HoldState,
    OperatorDecision,
    blocking_decision,
    decision_for,
    superseding,
    with_decision,
)
from orchestrator.maintenance.runs.undo import would_undo
from orchestrator.messages import suggest
from orchestrator.operations import App

Target = Annotated[
    str,
    typer.Argument(
        metavar="RUN", autocompletion=complete_runs, show_default=False,
        help="A run ID, `last`, `rollout`, or a rollout's name as in status.",
    ),
]  # fmt: skip
Reason = Annotated[str, typer.Option("--reason", metavar="TEXT", help="Why. Your colleagues see it in status.")]
EXITS = {Refused.exit_code: "It has finished, or was abandoned"}

_MAX_REASON_LENGTH = 500


def decide(state: HoldState, target: str, reason: str, fleet_flags: FleetFlags, common: Common) -> None:
    """Store a decision, and say what follows from it. Without a `target`, it is about the cluster."""
    if len(reason) > _MAX_REASON_LENGTH:
        raise BadUsage(f"--reason has {len(reason)} characters", remedy=f"use at most {_MAX_REASON_LENGTH}")
    app = create_app(common)
    target, _ = resolve_last(target, include_undos=False)  # here, `last` never means an undo
    decision = OperatorDecision(subject=CLUSTER, state=state, by=app.owner, at=app.clock.wall(), reason=reason)
    if rollout := find_rollout_key(target):
        lines = decide_for_rollout(app, replace(decision, subject=rollout), fleet_flags, common)
        _show_result(common, rollout, state, lines)
        return
    if fleet_flags.given:
        raise BadUsage("--fleet and --contexts are only for rollouts", remedy="pass a rollout, or use --context")

    if target:
        run = _select_run_and_cluster(app, target, state)
        lines = _decide_for_run(app, decision, run)
    else:  # `hold` or `unhold`, because `abandon` needs a target
        run = _active_run(app)
        lines = _store_cluster_decision(app, replace(decision, run=run))
    _show_result(common, run, state, lines)


def _decide_for_run(app: App, decision: OperatorDecision, run: str) -> list[str]:
    """Abandon, hold or continue a run, and return the lines to show."""
    if decision.state is HoldState.ABANDONED:
        return _abandon_run(app, replace(decision, subject=run))
    _refuse_abandoned_run(app, run)
    # A run has no hold of its own. The whole cluster is held, and the hold records which run has to pause.
    return _store_cluster_decision(app, replace(decision, subject=CLUSTER, run=run))


def _select_run_and_cluster(app: App, target: str, state: HoldState) -> str:
    """Return the ID of the run to decide on. If its journal is on this machine, also switch `app` to its cluster."""
    local_journal = _journal_unless_remote(app, target)
    if not local_journal:
        return target
    if state is not HoldState.CONTINUED:  # a hold can outlast its run, and must still be lifted
        _refuse_finished_run(local_journal)
    app.use_cluster_of_run(local_journal)
    return _enclosing_playbook_run(local_journal) or local_journal.run


def _show_result(common: Common, subject: str, state: HoldState, lines: Sequence[str]) -> None:
    document = {"kind": "RunResult", "run": subject or None, "command": "hold", "outcome": state.value}
    show(common.output, document, "\n".join(lines))


def _journal_unless_remote(app: App, target: str) -> journal.Contents | None:
    """Return the run's journal; None for a colleague's run or a Job's. Raise BadUsage for an unknown run."""
    try:
        return journal.read(runs.directory(runs.resolve(target)))
    except BadUsage as no_journal:
        if target in _runs_in_cluster(app):
            return None
        raise BadUsage(str(no_journal), remedy=_unknown_run_hint(target, no_journal)) from no_journal


def _active_run(app: App) -> str:
    """Return the run that is in progress or on hold in the cluster, or ""."""
    return next(iter(_runs_in_cluster(app)), "")


def _runs_in_cluster(app: App) -> list[str]:
    """Return the run that has the cluster's lock, if any, and then the one that is on hold there."""
    lease = app.read_lease()
    hold = blocking_decision(app.records.read(), CLUSTER)
    return [each.run for each in (lease, hold) if each and each.run]


def _enclosing_playbook_run(contents: journal.Contents) -> str:
    """Return the ID of the playbook run that this run is a step of, or ""."""
    playbook_run, _step = contents.meta.get(runs.PLAYBOOK) or ("", "")
    return str(playbook_run or "")


def _refuse_finished_run(contents: journal.Contents) -> None:
    if contents.ended:
        raise Refused(
            f"run {contents.run} has already finished", remedy=f"to list the runs: {suggest.orchestrator('runs')}"
        )


def _unknown_run_hint(target: str, err: BadUsage) -> str:
    if target.startswith("job/"):
        return "use the --context of the cluster that the Job changes, and the run's ID from its status"
    status_hint = f"to see the cluster's run and rollouts: {suggest.orchestrator('status')}"
    return f"{err.remedy}\n{status_hint}" if runs.listing() else status_hint


def _abandonment_of(records: Records, run: str) -> OperatorDecision | None:
    """Return the decision to abandon a run, if any. No other decision has a run as its subject."""
    return blocking_decision(records, run)


def _refuse_abandoned_run(app: App, run: str) -> None:
    if decision := _abandonment_of(app.records.read(), run):
        raise Refused(f"run {run} was {decision}", remedy="to hold or continue the whole cluster, leave out the run")


def _has_safe_point(run: str) -> bool:
    """Return whether the run can pause. Backups, repairs and short runs cannot."""
    return run_kind(runs.kind_of(run)).holding is not Holding.NEVER


def _store_cluster_decision(app: App, decision: OperatorDecision) -> list[str]:
    """Store or lift the hold on a cluster, and return the lines to show."""
    records = app.records.read()
    if decision.blocks_work:
        lines = _describe_hold(app.cluster_label, decision, records)
    else:
        lines = _describe_lifted_hold(app.cluster_label, records)

    def replace_earlier_decision(current: Records) -> Records:
        earlier = decision_for(current, CLUSTER)
        return with_decision(superseding(decision, earlier), current)

    stored = decision_for(app.records.update(replace_earlier_decision), CLUSTER)
    save_cluster_hold(app.session, stored or decision)
    return lines


def _open_rollout_keys(records: Records) -> list[str]:
    """Return the unfinished rollouts that have left a progress mark in this cluster."""
    return list(dict.fromkeys(mark.key for mark in marks_in(records) if is_open(mark, records)))


def _describe_hold(cluster: str, decision: OperatorDecision, records: Records) -> list[str]:
    lines = [f"Maintenance of {cluster} is on hold. Backups and repairs still work."]
    earlier = decision_for(records, CLUSTER)
    if earlier and earlier.blocks_work:
        lines.append(f"It was already {earlier}")
    if decision.run:
        effect = "pauses before its next node" if _has_safe_point(decision.run) else "has no safe point, and finishes"
        lines.append(f"Run {decision.run} {effect}.")
    rollouts = _open_rollout_keys(records)
    lines += [f"To hold the rollout in other clusters too: {suggest.orchestrator('hold', key)}" for key in rollouts]
    lines.append(f"To lift the hold: {decision.unhold_command}")
    return lines


def _describe_lifted_hold(cluster: str, records: Records) -> list[str]:
    earlier = decision_for(records, CLUSTER)
    if earlier and earlier.blocks_work:
        lines = [f"Maintenance of {cluster} may continue."]
        if earlier.run and not _abandonment_of(records, earlier.run) and not _is_known_to_be_over(earlier.run):
            resume = suggest.orchestrator("resume", earlier.run)
            lines.append(f"If its run has paused, resume it where it ran: {resume}")
    else:
        lines = [f"Maintenance of {cluster} is not on hold."]
    rollout_holds = [blocking_decision(records, key) for key in _open_rollout_keys(records)]
    lines += [f"A rollout is still on hold. To lift that: {hold.unhold_command}" for hold in rollout_holds if hold]
    return lines


def _is_known_to_be_over(run: str) -> bool:
    """Return whether this machine has the journal of a run that has finished, or was undone."""
    return any(each.id == run and not each.open for each in runs.listing())


def _abandon_run(app: App, decision: OperatorDecision) -> list[str]:
    undo = suggest.orchestrator("undo", decision.subject, "--abandon")
    if not _has_safe_point(decision.subject):
        raise Refused(f"run {decision.subject} has no safe point to stop at", remedy=f"once it has stopped: {undo}")
    records = app.records.update(partial(with_decision, decision))
    lines = _close_stopped_run(app) or [
        f"Run {decision.subject} is abandoned, and starts no further node.",
        f"Once it has stopped, uncordon its nodes where it ran: {undo}",
    ]
    if held := blocking_decision(records, CLUSTER):
        lines.append(f"The cluster is still on hold. To lift that: {held.unhold_command}")
    return lines


def _close_stopped_run(app: App) -> list[str]:
    """Record in a stopped run's journal that it is abandoned, and return the lines to show; none for other runs."""
    if app.origin is None:  # its journal is on another machine
        return []
    run = _enclosing_playbook_run(app.origin) or app.origin.run
    try:
        with runs.open_journal(run, app.clock.wall) as stopped:
            stopped.abandon()
    except Locked:
        return []
    lines = [f"Run {run} is abandoned, and cannot be resumed. Nothing was undone."]
    if would_undo(run):
        lines.append(f"To uncordon its nodes and clean up: {suggest.orchestrator('undo', run, '--abandon')}")
    return lines
