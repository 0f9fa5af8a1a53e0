"""Find in the journals of earlier runs which snapshots are still needed, and what backups have left behind."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import msgspec

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries
from orchestrator.engine import journal, runs
from orchestrator.engine.plan import Plan
from orchestrator.maintenance.backups import plan as planner
from orchestrator.maintenance.backups.repository import default_directory
from orchestrator.maintenance.backups.snapshot_steps import STAGING, TakeSnapshot
from orchestrator.maintenance.backups.steps import StoreSnapshot, staged_files
from orchestrator.maintenance.backups.store.destinations.url import (
    missing_directory,
)
from orchestrator.maintenance.etcd.hosts import Etcd

#: The `minor` of a `kubeadm.emulate` step that turns emulation off.
_NO_EMULATION = ""


@dataclass(frozen=True, slots=True)
class ScheduledBackup:
    """An earlier scheduled backup, which may have left temporary files."""

    plan: str  # the plan's name, which is part of the paths of its files
    node: str  # where it took the snapshot
    finished_or_undone: bool


def unfinished_runs() -> tuple[str, ...]:
    """Return the runs whose snapshots must be kept: incomplete ones, and those of open upgrade trials."""
    listed = runs.listing()
    return (*(run.id for run in listed if not run.nothing_to_resume), *_open_trials(listed))


def has_open_trial(upgrade: journal.Contents) -> bool:
    """Return whether a run has started a trial that is still open. Only its journal protects its snapshot."""
    return _starts_trial(upgrade.plan) and upgrade.run in _open_trials(runs.listing())


def _open_trials(listed: Iterable[runs.RunSummary]) -> list[str]:
    """Return the runs that started an upgrade trial, unless a later run on this machine has ended it.

    During a trial the control plane still emulates the previous minor version, so the upgrade can be rolled back.
    """
    upgrades = runs.journals(run for run in listed if run.id.startswith(("upgrade-", "rollback-")))
    run_ids_by_server: dict[str, list[str]] = {}
    for upgrade in sorted(upgrades, key=lambda upgrade: upgrade.started):
        server = str(upgrade.meta.get("server"))
        open_on_this_cluster = run_ids_by_server.setdefault(server, [])
        if _starts_trial(upgrade.plan):
            open_on_this_cluster.append(upgrade.run)
        elif _has_ended_trial(upgrade):
            open_on_this_cluster.clear()
    return [run_id for run_ids in run_ids_by_server.values() for run_id in run_ids]


def _starts_trial(plan: Plan) -> bool:
    return any(minor != _NO_EMULATION for minor in _emulated_minors(plan))


def _has_ended_trial(upgrade: journal.Contents) -> bool:
    has_completed = upgrade.last == "ended"  # as opposed to stopped, failed or undone
    stops_emulating = _NO_EMULATION in _emulated_minors(upgrade.plan)
    # Only the rollback of the last control plane node resets kubeadm's configuration.
    rolls_back_all = any(step.action == "kubeadm.settings" for step in upgrade.plan.steps())
    return has_completed and (stops_emulating or rolls_back_all)


def _emulated_minors(plan: Plan) -> list[str]:
    # The step's class is in `commands.upgrade`, which cannot be imported here.
    return [msgspec.to_builtins(step.params)["minor"] for step in plan.steps() if step.action == "kubeadm.emulate"]


def vanished_directories(urls: Sequence[str]) -> tuple[str, ...]:
    """Return the local directories that received a snapshot in an earlier backup, but no longer exist."""
    # Such a directory may be on a share that is not mounted, so the backup must not create it again.
    missing = {url for url in urls if missing_directory(url)} - {str(default_directory())}
    if not missing:
        return ()
    used_before: set[str] = set()
    for run in runs.journals():
        if run.plan.kind != planner.KIND:
            continue
        finished_step_ids = run.done
        for step in run.plan.steps_of(StoreSnapshot.Params):
            if step.id in finished_step_ids:
                used_before.update(step.params.destinations)
    return tuple(sorted(missing & used_before))


def scheduled_backups(server: str) -> Iterator[ScheduledBackup]:
    """Yield the scheduled backups that are no longer running, of the cluster with this API server URL."""
    # Steps of the new run delete their files under the cluster's lock, so a resumed run cannot interfere.
    for run in runs.journals():
        is_backup_of_cluster = run.plan.kind == planner.KIND and run.meta.get("server") == server
        if not is_backup_of_cluster or _is_running(run_id=run.run):
            continue
        for step in run.plan.steps_of(TakeSnapshot.Params):
            if step.params.reason == "scheduled":
                yield ScheduledBackup(step.params.plan, step.node, finished_or_undone=run.ended)


def _is_running(run_id: str) -> bool:
    return bool(journal.locked(runs.directory(run_id)))


def plans_with_local_files(earlier: Iterable[ScheduledBackup]) -> tuple[str, ...]:
    """List the plans of earlier scheduled backups that left files on this machine."""
    plans = {backup.plan for backup in earlier}
    return tuple(sorted(plan for plan in plans if staged_files(default_directory() / STAGING, plan)))


def plans_with_files_on_hosts(
    app: Connection, etcd: Etcd, earlier: Iterable[ScheduledBackup]
) -> tuple[tuple[str, str], ...]:
    """List the node and plan of earlier scheduled backups that left files on a reachable host."""
    abandoned = []
    for backup in earlier:
        if backup.finished_or_undone:  # both clean up the host
            continue
        is_reachable = backup.node in etcd.hosts
        if is_reachable and backup.plan in app.reader.ask(backup.node, queries.JOB_PLANS).split():
            abandoned.append((backup.node, backup.plan))
    return tuple(abandoned)
