"""Store the operator's decision to hold, continue or abandon a run, a rollout or the maintenance of a cluster.

Decisions are kept in the cluster's `Records`, the annotations of a Lease, where runs on any machine see them.
A rollout runs a playbook on a fleet of clusters, so a decision about it is stored in each of them, under the rollout's
key: its name and a hash. The rollout itself leaves marks of its progress in the same records.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from orchestrator import suggest
from orchestrator.cli import command_line
from orchestrator.cli.context import create_app
from orchestrator.cli.fleet import FleetFlags, read_fleet_with_defaults
from orchestrator.cli.options import Common, complete_runs
from orchestrator.cli.output import show, warn
from orchestrator.cli.run_selection import resolve_last
from orchestrator.engine import journal, runs
from orchestrator.engine.parallel import attempt_all, merge_errors
from orchestrator.errors import BadUsage, OrchestratorError, Refused
from orchestrator.features import Holding, run_kind
from orchestrator.kube.records import Records
from orchestrator.maintenance.fleet.connection import records_of
from orchestrator.maintenance.fleet.marks import is_open, marks_in
from orchestrator.maintenance.fleet.model import FleetCluster
from orchestrator.maintenance.holds.local import local_hold, save_local_hold
from orchestrator.maintenance.holds.model import (
    CLUSTER,
    HoldState,
    OperatorDecision,
    blocking_decision,
    decision_for,
    latest,
    superseding,
    with_decision,
)
from orchestrator.operations import App
from orchestrator.text import names

Target = Annotated[
    str,
    typer.Argument(
        metavar="RUN", autocompletion=complete_runs, show_default=False,
        help="A run ID, `last`, `rollout`, or a rollout's name as in status.",
    ),
]  # fmt: skip
Reason = Annotated[str, typer.Option("--reason", metavar="TEXT", help="Why. Your colleagues see it in status.")]
EXITS = {Refused.exit_code: "It has finished, or was abandoned"}

#: A rollout's name, followed by a hash.
_ROLLOUT_KEY = re.compile(r"[a-z0-9-]*-[0-9a-f]{8}")
_MAX_REASON = 500
_ROLLOUT_EFFECTS = {
    HoldState.HELD: "is on hold. No cluster starts, and its runs pause before their next node.",
    HoldState.CONTINUED: "continues with its next call.",
    HoldState.ABANDONED: "is abandoned. No cluster starts, and its runs stop before their next node.",
}


def decide(state: HoldState, target: str, reason: str, fleet_flags: FleetFlags, common: Common) -> None:
    """Store a decision, and say what follows from it. Without a `target`, it is about the cluster."""
    if len(reason) > _MAX_REASON:
        raise BadUsage(f"--reason has {len(reason)} characters", remedy=f"use at most {_MAX_REASON}")
    app = create_app(common)
    target, _ = resolve_last(target, include_undos=False)  # here, `last` never means an undo
    new_decision = partial(OperatorDecision, state=state, by=app.owner, at=app.clock.wall(), reason=reason)
    if key := _rollout_key(target):
        lines = _decide_for_rollout(app, new_decision(subject=key), fleet_flags, common)
        _show_result(common, key, state, lines)
        return
    if fleet_flags.given:
        raise BadUsage("--fleet and --contexts are only for rollouts", remedy="pass a rollout, or use --context")

    run = _resolve_run(app, target, state) if target else _active_run(app)
    if state is HoldState.ABANDONED:
        lines = _abandon_run(app, new_decision(subject=run))
    else:
        # A run has no hold of its own. The whole cluster is held, and the hold records which run has to pause.
        if target:
            _refuse_abandoned_run(app, run)
        lines = _store_cluster_decision(app, new_decision(subject=CLUSTER, run=run))
    _show_result(common, run, state, lines)


def _show_result(common: Common, subject: str, state: HoldState, lines: Sequence[str]) -> None:
    document = {"kind": "RunResult", "run": subject or None, "command": "hold", "outcome": state.value}
    show(common.output, document, "\n".join(lines))


# ---- runs -----------------------------------------------------------------------------------------------------------


def _resolve_run(app: App, target: str, state: HoldState) -> str:
    """Return the ID of the run that `target` refers to. If it ran on this machine, switch to its cluster."""
    try:
        local_run = journal.read(runs.directory(runs.resolve(target)))
    except BadUsage as no_journal:
        if target in _runs_in_cluster(app):  # a colleague's run, or a Job's
            return target
        raise BadUsage(str(no_journal), remedy=_unknown_run_hint(target, no_journal)) from no_journal
    if state is not HoldState.CONTINUED:
        _refuse_finished_run(local_run)
    app.use_cluster_of_run(local_run)
    return _enclosing_playbook_run(local_run) or local_run.run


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

    app.records.update(replace_earlier_decision)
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
    lines.append(f"To lift the hold: {decision.continue_command}")
    return lines


def _describe_lifted_hold(cluster: str, records: Records) -> list[str]:
    earlier = decision_for(records, CLUSTER)
    if earlier and earlier.blocks_work:
        lines = [f"Maintenance of {cluster} may continue."]
        if earlier.run and not _abandonment_of(records, earlier.run):
            resume = suggest.orchestrator("resume", earlier.run)
            lines.append(f"If its run has paused, resume it where it ran: {resume}")
    else:
        lines = [f"Maintenance of {cluster} is not on hold."]
    rollout_holds = [blocking_decision(records, key) for key in _open_rollout_keys(records)]
    lines += [f"A rollout is still on hold. To lift that: {hold.continue_command}" for hold in rollout_holds if hold]
    return lines


def _abandon_run(app: App, decision: OperatorDecision) -> list[str]:
    undo = suggest.orchestrator("undo", decision.subject, "--abandon")
    if not _has_safe_point(decision.subject):
        raise Refused(f"run {decision.subject} has no safe point to stop at", remedy=f"once it has stopped: {undo}")
    records = app.records.update(partial(with_decision, decision))
    lines = [
        f"Run {decision.subject} is abandoned, and starts no further node.",
        f"To close it and uncordon its nodes, where it ran: {undo}",
    ]
    if held := blocking_decision(records, CLUSTER):
        lines.append(f"The cluster is still on hold. To lift that: {held.continue_command}")
    return lines


# ---- rollouts -------------------------------------------------------------------------------------------------------


def _decide_for_rollout(app: App, decision: OperatorDecision, fleet_flags: FleetFlags, common: Common) -> list[str]:
    """Store a decision about a rollout, and return the lines to show."""
    key = decision.subject
    if decision.state is HoldState.ABANDONED and not fleet_flags.given and _has_left_fleet(app, key, common):
        return _abandon_in_removed_cluster(app, decision)
    return _store_rollout_decision(decision, _clusters_to_tell(key, fleet_flags, common))


def _local_rollouts() -> list[runs.RunSummary]:
    return [run for run in runs.listing() if runs.kind_of(run.id) == runs.ROLLOUT_KIND and run.rollout]


def _rollout_key(target: str) -> str:
    """Return the key of the rollout that `target` refers to; "" if it refers to something else."""
    rollouts = _local_rollouts()
    # The word `rollout` means the unfinished one. If there is none, `runs.resolve` picks the newest.
    if target == runs.ROLLOUT_KIND and (key := _only_open_rollout(rollouts)):
        return key
    try:
        run_id = runs.resolve(target)
    except BadUsage:  # not a run of this machine, but it may be a key itself
        return target if _ROLLOUT_KEY.fullmatch(target) else ""
    return next((run.rollout for run in rollouts if run.id == run_id), "")


def _only_open_rollout(rollouts: Sequence[runs.RunSummary]) -> str:
    """Return the key of the unfinished rollout, or "". Raise BadUsage if there are several."""
    keys = list(dict.fromkeys(run.rollout for run in rollouts if run.open))
    if len(keys) > 1:
        raise BadUsage(f"{len(keys)} rollouts are unfinished", remedy=f"pass one of: {', '.join(keys)}")
    return keys[0] if keys else ""


def _clusters_to_tell(key: str, fleet_flags: FleetFlags, common: Common) -> list[FleetCluster]:
    """Return the clusters to tell: the selected ones, else those of the rollout's fleet file, else the current one.

    `--context` selects a single cluster, so the fleet file is not read then.
    """
    if fleet_flags.given:
        return fleet_flags.clusters(common)
    try:
        listed = [] if common.context else _clusters_in_fleet_file(key, common)
    except BadUsage as err:  # a broken fleet file must not prevent a hold
        warn(f"warning: only this machine is told: {err}")
        return []
    return listed or [_current_cluster(common)]


def _current_cluster(common: Common) -> FleetCluster:
    context = common.context or ""
    return FleetCluster(name=context or "the current cluster", context=context, kubeconfig=common.kubeconfig)


def _clusters_in_fleet_file(key: str, common: Common) -> list[FleetCluster]:
    """Return the clusters that the rollout's fleet file lists now; [] if this machine has never run it."""
    local_run = next(runs.journals(run for run in _local_rollouts() if run.rollout == key), None)
    typed = command_line.parse(command_line.root_command(), local_run.meta["command"]) if local_run else None
    if typed is None:
        return []
    if kubeconfig := typed.value_of("--kubeconfig"):
        common = replace(common, kubeconfig=common.kubeconfig or Path(kubeconfig))
    fleet = read_fleet_with_defaults(Path(typed.value_of("--fleet")), common)
    return list(fleet.clusters.values())


def _has_left_fleet(app: App, key: str, common: Common) -> bool:
    """Return whether `--context` selects a cluster that shows the rollout, but is no longer in its fleet file."""
    if not common.context:
        return False
    with suppress(OrchestratorError):
        listed = [cluster.context for cluster in _clusters_in_fleet_file(key, common)]
        if listed and common.context not in listed:
            return _includes_rollout(app.records.read(), key)
    return False


def _abandon_in_removed_cluster(app: App, decision: OperatorDecision) -> list[str]:
    app.records.update(partial(with_decision, decision))
    return [
        f"Rollout {decision.subject} is abandoned only in {app.cluster_label}, which is not in its fleet file.",
        "If the fleet file lists this cluster again, or under another context, the whole rollout is abandoned.",
    ]


def _includes_rollout(records: Records, key: str) -> bool:
    return any(mark.key == key for mark in marks_in(records))


def _is_finished_in(records: Records, key: str) -> bool:
    return any(mark.key == key and mark.rollout_state == "finished" for mark in marks_in(records))


def _store_rollout_decision(decision: OperatorDecision, clusters: Sequence[FleetCluster]) -> list[str]:
    """Store a decision in the rollout's clusters, and on this machine if it runs here. Return the lines to show."""
    key = decision.subject
    by_name = {cluster.name: cluster for cluster in clusters}
    is_local_rollout = (runs.rollouts() / key).is_dir()
    cluster_records, read_errors = _read_clusters(by_name)
    earlier = latest([local_hold(key), *(decision_for(records, key) for records in cluster_records.values())])
    if decision.state is not HoldState.ABANDONED:
        _refuse_abandoned_rollout(key, earlier)
    if decision.blocks_work:
        _refuse_finished_rollout(key, list(by_name), cluster_records)

    dated_decision = superseding(decision, earlier)  # dated after it, even if its author's clock was ahead
    if is_local_rollout:
        save_local_hold(dated_decision)
    members = _member_clusters(key, cluster_records, is_local_rollout=is_local_rollout)
    write_errors = _store_in_clusters(dated_decision, [by_name[name] for name in members])

    failures = read_errors | write_errors
    updated = [name for name in members if name not in failures]
    if not updated and not is_local_rollout:
        raise _not_stored_error(key, list(failures.values()))
    for name, error in failures.items():
        warn(f"warning: {name} was not told: {error}")
    may_have_other_clusters = not is_local_rollout and len(clusters) == 1
    return _describe_rollout_decision(decision, updated, may_have_other_clusters=may_have_other_clusters)


def _member_clusters(key: str, cluster_records: Mapping[str, Records], *, is_local_rollout: bool) -> list[str]:
    """Return the clusters in which to store a decision about a rollout."""
    if is_local_rollout:  # it is known to exist, even where it has left no progress mark yet
        return list(cluster_records)
    return [name for name, records in cluster_records.items() if _includes_rollout(records, key)]


def _not_stored_error(key: str, failures: list[OrchestratorError]) -> OrchestratorError:
    """Return why a decision was stored neither on this machine nor in any cluster."""
    if failures:
        return merge_errors(failures)
    remedy = f"to list a cluster's rollouts: {suggest.orchestrator('status')}"
    return BadUsage(f'rollout "{key}" not found', remedy=remedy)


def _describe_rollout_decision(
    decision: OperatorDecision, updated: list[str], *, may_have_other_clusters: bool
) -> list[str]:
    lines = [f"Rollout {decision.subject} {_ROLLOUT_EFFECTS[decision.state]}"]
    if decision.blocks_work and may_have_other_clusters:
        lines.append(f"Only {names(updated)} was told. To also stop runs in progress elsewhere, add --fleet FILE.")
    if decision.state is HoldState.HELD:
        lines.append(f"To lift the hold: {decision.continue_command}")
    return lines


def _refuse_abandoned_rollout(key: str, earlier: OperatorDecision | None) -> None:
    if earlier and earlier.state is HoldState.ABANDONED:
        raise Refused(f"rollout {key} was {earlier}", remedy="to start it over, add --rollout NAME to its play command")


def _refuse_finished_rollout(key: str, cluster_names: list[str], cluster_records: Mapping[str, Records]) -> None:
    if cluster_names and all(_is_finished_in(cluster_records.get(name, {}), key) for name in cluster_names):
        raise Refused(
            f"rollout {key} has already finished in {names(cluster_names)}",
            remedy="if it has other clusters, select them with --fleet FILE",
        )


def _read_clusters(clusters: Mapping[str, FleetCluster]) -> tuple[dict[str, Records], dict[str, OrchestratorError]]:
    """Return the records of the clusters that could be read, and the errors of the others, by cluster name."""

    def read(name: str) -> Records:
        with records_of(clusters[name]) as store:
            return store.read()

    outcomes = attempt_all(clusters, read)
    records = {outcome.item: outcome.value or {} for outcome in outcomes if not outcome.error}
    errors = {outcome.item: outcome.error for outcome in outcomes if outcome.error}
    return records, errors


def _store_in_clusters(decision: OperatorDecision, clusters: Sequence[FleetCluster]) -> dict[str, OrchestratorError]:
    """Store a decision in each cluster. Return the errors, by cluster name."""

    def write(cluster: FleetCluster) -> None:
        with records_of(cluster) as store:
            store.update(partial(with_decision, decision))

    return {outcome.item.name: outcome.error for outcome in attempt_all(clusters, write) if outcome.error}
