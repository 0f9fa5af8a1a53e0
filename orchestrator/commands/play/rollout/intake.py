"""Bring the records of a rollout in line with its files, and with the operator's flags.

A rollout takes many calls of `play --fleet`, and its files may be edited in between. So each cluster's stored record
is compared with the digests of the current files:

- Before its run is started, a new `dry_run_digest` means that the cluster needs another dry run.
- Once a start was attempted (`is_claimed`), a new `steps_digest` means that the cluster has not tested the current
  playbook, so later stages must not get it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from orchestrator.accepting import accepted_subjects
from orchestrator.commands.play.rollout.model import PLAYBOOK_CHANGED, FleetRollout, RolloutCluster
from orchestrator.commands.play.rollout.proof import requested_version, variable_digests
from orchestrator.commands.play.rollout.record import ClusterRecord, RolloutRecord
from orchestrator.errors import BadUsage
from orchestrator.maintenance.declared_checks import acceptable_checks, parse_accept

_UNKNOWN_DIGEST = "unknown"  # matches no playbook, so the playbook counts as edited


def parse_accepted(values: Sequence[str]) -> list[str]:
    """Return the values of `--accept` in their standard spelling. Raise BadUsage if one is invalid."""
    accepted = list(parse_accept("play", values))
    names_with_subject = [check.name for check in acceptable_checks("play") if check.subject]
    for name in names_with_subject:
        for subject in accepted_subjects(values, name):
            if not subject:
                raise BadUsage(f"--accept {name} needs a name", remedy=f"use --accept {name}=NAME")
            accepted.append(f"{name}={subject}")
    return accepted


def migrate(rollout_record: RolloutRecord, rollout: FleetRollout, journal_location: str, owner: str) -> None:
    """Fill in the fields that older releases of orchestrator did not record."""
    for name, cluster in rollout.clusters.items():
        record = rollout_record.clusters.get(name)
        if record is None or record.steps_digest:  # older releases never wrote `steps_digest`
            continue
        record.first_variables = record.first_variables or variable_digests(cluster, rollout.key)
        if record.is_claimed:
            _migrate_playbook_fields(record, cluster, is_built_in=rollout.is_built_in)
            record.journal_location = journal_location
            record.started_by = owner
            record.ignores_preexisting = True  # those releases ignored checks that were failing before the run


def _migrate_playbook_fields(record: ClusterRecord, cluster: RolloutCluster, *, is_built_in: bool) -> None:
    """Record what a cluster has run. That is only known if the playbook has not been edited since its dry run."""
    # The text of a built-in playbook changes with the release, which is not an edit.
    if is_built_in or record.dry_run_digest == cluster.dry_run_digest:
        record.steps_digest = cluster.steps_digest
        record.target_version = requested_version(cluster)
    else:
        record.steps_digest = _UNKNOWN_DIGEST
        record.target_version = ""


def planned_identities(
    rollout_record: RolloutRecord, rollout: FleetRollout, to_replan: Collection[str]
) -> dict[str, str]:
    """Return the clusters that need no new dry run, with their kube-system UIDs."""
    identities = {}
    for name, cluster in rollout.clusters.items():
        record = rollout_record.clusters.get(name)
        if record is None:
            continue
        is_plan_current = record.dry_run_digest == cluster.dry_run_digest and name not in to_replan
        if record.is_claimed or is_plan_current:
            identities[name] = record.identity
    return identities


def record_plans(rollout_record: RolloutRecord, rollout: FleetRollout, identities: Mapping[str, str]) -> None:
    """Record the clusters that have just had a dry run. They need a new approval."""
    has_begun = any(record.is_claimed or record.attempt > 0 for record in rollout_record.clusters.values())
    for name, identity in identities.items():
        cluster = rollout.clusters[name]
        is_new = name not in rollout_record.clusters
        record = rollout_record.clusters.setdefault(name, ClusterRecord(identity=identity))
        record.identity = identity
        record.dry_run_digest = cluster.dry_run_digest
        record.approved_by = ""
        record.why_refused = ""
        # The initial values are frozen once any cluster has started, so that later edits can be detected.
        if is_new or not has_begun:
            record.first_variables = variable_digests(cluster, rollout.key)


def approve(rollout_record: RolloutRecord, rollout: FleetRollout, stages: Sequence[str], owner: str) -> None:
    """Record who has approved these stages."""
    for stage in rollout.stages:
        if stage.name in stages:
            for name in stage.clusters:
                record = rollout_record.clusters[name]
                record.approved_by = record.approved_by or owner


def accept(rollout_record: RolloutRecord, rollout: FleetRollout, accepted: Sequence[str]) -> None:
    """Store `--accept` for later calls. `PlaybookChanged` only covers the edits so far."""
    for name, cluster in rollout.clusters.items():
        record = rollout_record.clusters[name]
        record.accepted = sorted({*record.accepted, *accepted} - {PLAYBOOK_CHANGED.name})
        if PLAYBOOK_CHANGED.is_accepted(accepted) and record.is_claimed:
            record.steps_digest = cluster.steps_digest
            record.earlier_stages_at_start = {}  # its run is no longer compared with what the earlier stages received


def next_attempt(record: ClusterRecord, cluster: RolloutCluster) -> ClusterRecord:
    """Return the record of a cluster that runs the playbook again from its start."""
    return ClusterRecord(
        identity=record.identity,
        dry_run_digest=cluster.dry_run_digest,
        attempt=record.attempt + 1,
        approved_by=record.approved_by if record.steps_digest == cluster.steps_digest else "",
        preexisting_problems=record.preexisting_problems,
        baseline=record.baseline,
        accepted=record.accepted,
        first_variables=record.first_variables,
    )
