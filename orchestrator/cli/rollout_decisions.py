"""Store the operator's decision to hold, continue or abandon a rollout.

A rollout runs a playbook on a fleet of clusters, so a decision about it is stored in each of them, under the rollout's
key: its name and a hash. A cluster's `Records` contain these decisions, and the marks with which a rollout records
its progress there.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from orchestrator.cli import command_line
from orchestrator.cli.fleet import FleetFlags, read_fleet_with_defaults
from orchestrator.cli.options import Common
from orchestrator.cli.output import warn
from orchestrator.engine import runs
from orchestrator.engine.parallel import attempt_all, merge_errors
from orchestrator.errors import BadUsage, OrchestratorError, Refused
from orchestrator.kube.records import Records
from orchestrator.local.paths import is_dir
from orchestrator.maintenance.automation.fleet.connection import records_of
from orchestrator.maintenance.automation.fleet.marks import marks_in
from orchestrator.maintenance.automation.fleet.model import FleetCluster
from orchestrator.maintenance.runs.holds.local import local_hold, save_local_hold
from orchestrator.maintenance.runs.holds.model import (
    HoldState,
    OperatorDecision,
    decision_for,
    latest,
    superseding,
    with_decision,
)
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.operations import App

#: A rollout's name, followed by a hash.
_ROLLOUT_KEY = re.compile(r"[a-z0-9-]*-[0-9a-f]{8}")
_ROLLOUT_EFFECTS = {
    HoldState.HELD: "is on hold. No cluster starts, and its runs pause before their next node.",
    HoldState.CONTINUED: "continues with its next call.",
    HoldState.ABANDONED: "is abandoned. No cluster starts, and its runs stop before their next node.",
}


@dataclass(frozen=True, slots=True)
class _ClusterReads:
    """The records of the clusters that could be read, and the errors of the others, by cluster name."""

    records: dict[str, Records]
    errors: dict[str, OrchestratorError]


def decide_for_rollout(app: App, decision: OperatorDecision, fleet_flags: FleetFlags, common: Common) -> list[str]:
    """Store a decision about a rollout, and return the lines to show."""
    key = decision.subject
    abandons_without_fleet = decision.state is HoldState.ABANDONED and not fleet_flags.given
    if abandons_without_fleet and _has_left_fleet(app, key, common):
        return _abandon_in_removed_cluster(app, decision)

    clusters = _clusters_to_tell(key, fleet_flags, common)
    runs_here = is_dir(runs.rollouts() / key)
    reads = _read_clusters(clusters)
    earlier = latest([local_hold(key), *(decision_for(records, key) for records in reads.records.values())])

    if decision.state is not HoldState.ABANDONED:
        _refuse_abandoned_rollout(key, earlier)
    if decision.blocks_work:
        _refuse_finished_rollout(key, [cluster.name for cluster in clusters], reads.records)

    updated = _store(superseding(decision, earlier), clusters, reads, runs_here=runs_here)
    may_have_other_clusters = not runs_here and len(clusters) == 1
    return _describe_rollout_decision(decision, updated, may_have_other_clusters=may_have_other_clusters)


def _local_rollouts() -> list[runs.RunSummary]:
    return [run for run in runs.listing() if runs.kind_of(run.id) == runs.ROLLOUT_KIND and run.rollout]


def find_rollout_key(target: str) -> str:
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
    original_command = command_line.parse(command_line.root_command(), local_run.meta["command"]) if local_run else None
    if original_command is None:
        return []
    if kubeconfig := original_command.value_of("--kubeconfig"):
        common = replace(common, kubeconfig=common.kubeconfig or Path(kubeconfig))
    fleet = read_fleet_with_defaults(Path(original_command.value_of("--fleet")), common)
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


def _store(
    decision: OperatorDecision, clusters: Sequence[FleetCluster], reads: _ClusterReads, *, runs_here: bool
) -> list[str]:
    """Store a decision in the rollout's clusters, and on this machine if it runs here. Return the updated clusters."""
    key = decision.subject
    targets = [cluster for cluster in clusters if cluster.name in reads.records]
    if runs_here:  # the key is valid, so also update the clusters that the rollout has not reached yet
        save_local_hold(decision)
    else:
        targets = [cluster for cluster in targets if _includes_rollout(reads.records[cluster.name], key)]
    write_errors = _store_in_clusters(decision, targets)

    errors = reads.errors | write_errors
    updated = [cluster.name for cluster in targets if cluster.name not in errors]
    if not updated and not runs_here:
        raise _not_stored_error(key, list(errors.values()))
    for name, error in errors.items():
        warn(f"warning: {name} was not told: {error}")
    return updated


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
        lines.append(f"To lift the hold: {decision.unhold_command}")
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


def _read_clusters(clusters: Sequence[FleetCluster]) -> _ClusterReads:
    def read(cluster: FleetCluster) -> Records:
        with records_of(cluster) as store:
            return store.read()

    outcomes = attempt_all(clusters, read)
    return _ClusterReads(
        records={outcome.item.name: outcome.value or {} for outcome in outcomes if not outcome.error},
        errors={outcome.item.name: outcome.error for outcome in outcomes if outcome.error},
    )


def _store_in_clusters(decision: OperatorDecision, clusters: Sequence[FleetCluster]) -> dict[str, OrchestratorError]:
    """Store a decision in each cluster. Return the errors, by cluster name."""

    def write(cluster: FleetCluster) -> None:
        with records_of(cluster) as store:
            store.update(partial(with_decision, decision))

    return {outcome.item.name: outcome.error for outcome in attempt_all(clusters, write) if outcome.error}
