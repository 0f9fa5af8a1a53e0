"""Plan a backup of etcd: take a snapshot, collect the recovery set, store both, delete old snapshots.

The recovery set has the certificates, keys and manifests to rebuild a control plane node. Both files are "staged" on
this machine until they are stored.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from orchestrator.engine.plan import History, Plan, PlanBuilder, Step
from orchestrator.maintenance.backups import steps
from orchestrator.maintenance.backups.drill.steps import DrillSnapshot
from orchestrator.maintenance.backups.retention_steps import ApplyRetention
from orchestrator.maintenance.backups.snapshot_steps import STAGING, TakeSnapshot
from orchestrator.maintenance.backups.store.records import RecordedHost
from orchestrator.maintenance.run_steps import TidyHost

KIND = "backup"
_UNDO_KIND = "release"  # what journals call the plan of `orchestrator undo`
#: The timeouts of the steps. Enough for a large database over a slow link.
SNAPSHOT_S = 1800.0
RECOVERY_S = 300.0
DRILL_S = 3600.0
STORE_S = 3600.0
FILE_S = 120.0


@dataclass(frozen=True, slots=True)
class BackupRequest:
    """The options of `etcd backup`, and the facts that its plan needs: `command.prepare` fills these in."""

    name: str = ""  # the name of the plan
    node: str = ""  # where the snapshot is taken; empty: choose a healthy follower
    destinations: tuple[str, ...] = ()  # empty: use the default directory
    reason: str = "manual"  # one of `backup_store.records.REASONS`
    recipients: tuple[str, ...] = ()  # age public keys; none for no encryption
    compression_level: int | None = 3  # of zstd; None for no compression
    with_recovery_set: bool = True  # also store a recovery set. This needs a recipient
    keep: str = ""  # the retention policy, as `--keep` takes it; "" deletes nothing
    pin: str = ""  # why the snapshot is pinned; "" if it is not
    drill: bool = False  # restore the snapshot into a temporary etcd before it is stored

    unfinished_runs: tuple[str, ...] = ()  # runs that have not completed. Their snapshots are kept
    superseded_plans: tuple[str, ...] = ()  # plans of failed runs whose files are no longer needed
    leftovers_on_hosts: tuple[tuple[str, str], ...] = ()  # node and plan of failed runs that left files on that node
    vanished_directories: tuple[str, ...] = ()  # directories that received an earlier backup, but no longer exist
    #: The node whose disk holds the run's lock while the API is down or rejects writes, as during an alarm. All runs
    #: then use the same node. "" if the lock is a Lease.
    lock_node: str = ""
    hosts: tuple[RecordedHost, ...] = ()  # for the snapshot's record
    recovery_node: str = ""  # the control plane node that provides the recovery set; "" for `node`
    api_server_hosts: tuple[str, ...] = ()  # hosts with an API server, if `node` has none


def backup(request: BackupRequest) -> Plan:
    build = PlanBuilder(plan=request.name)
    build.wave([*_clean_up_failed_runs(build, request), *_backup_steps(build, request)])
    return build.plan(KIND, f"back up etcd from {request.node}")


def _clean_up_failed_runs(build: PlanBuilder, request: BackupRequest) -> Iterator[Step[Any]]:
    if request.superseded_plans:
        yield build.step(request.node, steps.SupersedeBackups.Params(plans=request.superseded_plans), FILE_S)
    for node, failed_plan in request.leftovers_on_hosts:
        step = build.step(node, TidyHost.Params(), FILE_S, id_suffix=f"/{failed_plan}")
        # The builder sets `plan` to the new plan, but this step removes the files of the failed one.
        yield replace(step, params=TidyHost.Params(plan=failed_plan))


def _backup_steps(build: PlanBuilder, request: BackupRequest) -> Iterator[Step[Any]]:
    staged_snapshot = f"{STAGING}/{request.name}.db"
    staged_recovery_set = f"{STAGING}/{request.name}.recovery.tar" if request.with_recovery_set else ""
    lock_params: dict[str, Any] = {"without_api": True, "lock_node": request.lock_node} if request.lock_node else {}
    on_snapshot_node = partial(build.step, request.node)

    snapshot = TakeSnapshot.Params(
        file=staged_snapshot,
        reason=request.reason,
        hosts=request.hosts,
        control_planes=request.api_server_hosts,
        **lock_params,
    )
    yield on_snapshot_node(snapshot, SNAPSHOT_S)
    if request.drill:
        yield on_snapshot_node(DrillSnapshot.Params(file=staged_snapshot), DRILL_S)
    if request.with_recovery_set:
        collect = steps.CollectRecoverySet.Params(
            file=staged_recovery_set,
            recipients=request.recipients,
            snapshot=staged_snapshot,
            destinations=request.destinations,
            **lock_params,
        )
        yield build.step(request.recovery_node or request.node, collect, RECOVERY_S)

    store = steps.StoreSnapshot.Params(
        recipients=request.recipients,
        level=request.compression_level,
        pin=request.pin,
        vanished_directories=request.vanished_directories,
        keep=request.keep,
        unfinished=request.unfinished_runs if request.keep else (),
        file=staged_snapshot,
        recovery=staged_recovery_set,
        destinations=request.destinations,
    )
    yield on_snapshot_node(store, STORE_S)
    if request.keep:
        retention = ApplyRetention.Params(
            keep=request.keep,
            unfinished=request.unfinished_runs,
            file=staged_snapshot,
            recovery=staged_recovery_set,
            destinations=request.destinations,
        )
        yield on_snapshot_node(retention, FILE_S)
    yield on_snapshot_node(steps.UnstageFiles.Params(), FILE_S)
    yield on_snapshot_node(TidyHost.Params(), FILE_S)

    # An incomplete recovery set or a failed drill only fails the run here, so that the snapshot is still stored.
    if request.with_recovery_set:
        yield on_snapshot_node(steps.ReportDeferredFailure.Params(file=staged_recovery_set), FILE_S)
    if request.drill:
        yield on_snapshot_node(steps.ReportDeferredFailure.Params(file=staged_snapshot), FILE_S, id_suffix="/drill")


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Plan the cleanup of a backup's temporary files. Stored snapshots stay."""
    lock_node = next((s.params.lock_node for s in plan.steps_of(TakeSnapshot.Params)), "")
    build = PlanBuilder(undone_run=run, without_api=bool(lock_node), lock_node=lock_node)
    cleanup_steps: list[Step[Any]] = [*plan.steps_of(steps.UnstageFiles.Params), *plan.steps_of(TidyHost.Params)]
    if history.has_started and cleanup_steps:
        build.wave([_repeated(build, step) for step in cleanup_steps])
    return build.plan(_UNDO_KIND, f"undo {run}")


def _repeated(build: PlanBuilder, step: Step[Any]) -> Step[Any]:
    """Return the same step for another plan. It keeps the suffix of its ID, because a node may be tidied twice."""
    _, _, id_suffix = step.id.rpartition(f"/{step.action}")
    return build.step(step.node, step.params, step.timeout_s, id_suffix)
