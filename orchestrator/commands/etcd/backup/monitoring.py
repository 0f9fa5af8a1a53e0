"""Monitor backups: write the metrics file, and check the age of the newest snapshot.

The file is for node_exporter's textfile collector. Its values come from the snapshot's `Record`, the metadata that is
stored next to each copy.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from msgspec.structs import replace

from orchestrator.cluster.connection import Connection
from orchestrator.commands.etcd.backup import metrics
from orchestrator.engine import journal, runs
from orchestrator.engine.stopping import interrupted_by_sigterm
from orchestrator.errors import OrchestratorError, StoreError
from orchestrator.maintenance.backup_store.catalogue import Catalogue, all_copies
from orchestrator.maintenance.backup_store.records import Record
from orchestrator.maintenance.backup_store.retention import format_age
from orchestrator.maintenance.backups import command as backups
from orchestrator.maintenance.backups.plan import KIND as BACKUP_KIND
from orchestrator.maintenance.backups.repository import DESTINATION_ERRORS
from orchestrator.maintenance.backups.steps import StoreSnapshot, has_reported_problem
from orchestrator.text import elapsed

T = TypeVar("T")


@dataclass(slots=True)
class Attempt:
    """A backup whose success or failure is to be written to `--metrics-file`."""

    path: Path  # of the metrics file
    destinations: tuple[str, ...]
    began: float  # seconds since the epoch
    node: str = ""  # the node whose member is read; "" if none was chosen yet

    def record_start(self, node: str, began: float) -> None:
        """Record the chosen node and the actual start, which may follow a wait for the lock."""
        self.node = node
        self.began = began


def resume(app: Connection, name: str, resume_run: Callable[[str], T]) -> T:
    """Resume a run with `resume_run`. If it is a backup that was started with a metrics file, write the result there.

    If the run cannot be resumed at all, the file stays as it is.
    """
    journalled = journal.read(runs.directory(runs.resolve(name)))
    plan = journalled.plan
    path = journalled.meta.get(runs.METRICS)
    is_finished_or_undone = journalled.ended
    if plan.kind != BACKUP_KIND or is_finished_or_undone or not path:
        return resume_run(journalled.run)
    urls = next(plan.steps_of(StoreSnapshot.Params)).params.destinations
    attempt = Attempt(Path(path), urls, journalled.started, plan.nodes()[0])
    try:
        with interrupted_by_sigterm():  # so that the metrics record the failure
            outcome = resume_run(journalled.run)
    except KeyboardInterrupt as err:
        write_failure(app, attempt, err, run=journalled.run)
        raise
    except OrchestratorError as err:
        was_resumed = bool(err.run)  # an error only has the ID of a run that had started
        if was_resumed:
            write_failure(app, attempt, err)
        raise
    write_metrics(app, attempt, journalled.run, failed=has_reported_problem(journalled))
    return outcome


def write_failure(app: Connection, attempt: Attempt, err: BaseException, *, run: str = "") -> None:
    """Like `write_metrics`, for a backup that failed with `err`. If writing fails too, `err` gets a note.

    An OrchestratorError has the ID of its run. `run` supplies it for other errors, such as KeyboardInterrupt.
    """
    failed_run = err.run if isinstance(err, OrchestratorError) else run
    try:
        write_metrics(app, attempt, failed_run, failed=True)
    except StoreError as write_error:
        err.add_note(str(write_error))


def write_metrics(app: Connection, attempt: Attempt, run: str, *, failed: bool = False) -> None:
    """Write the result of a backup into its metrics file, based on what the destinations contain."""
    stored = _records_by_destination(app, attempt, run) if run else {}  # a backup may fail before it starts a run
    stored_everywhere = bool(stored) and len(stored) == len(attempt.destinations)
    now = app.clock.wall()
    record = next(iter(stored.values()), None)
    new = metrics.Metrics(
        cluster=record.cluster if record else _cluster_of(attempt.path, app),
        attempt_at=now,
        attempt_ok=stored_everywhere and not failed,
        copies=tuple(_copy_metrics(url, stored.get(url)) for url in attempt.destinations),
    )
    if record and stored_everywhere:
        new = replace(
            new,
            success_at=record.at,
            size_bytes=record.size_bytes,
            stored_size_bytes=record.data.size_bytes,
            duration_s=now - attempt.began,
            revision=record.revision,
            verified=True,
            keys=record.keys,
        )
    if record and record.drill:
        new = replace(new, drill_at=record.drill.at, drill_ok=record.drill.ok)
    metrics.update(attempt.path, new, placeholder=_placeholder(app))


def _records_by_destination(app: Connection, attempt: Attempt, run: str) -> dict[str, Record]:
    """Return the record of the run's snapshot from each readable destination that has it."""
    records = {}
    for url in attempt.destinations:
        with contextlib.suppress(*DESTINATION_ERRORS):
            records[url] = backups.result_of_run(app, [url], run, attempt.node).record
    return records


def _copy_metrics(url: str, record: Record | None) -> metrics.CopyMetrics:
    if record is None:
        return metrics.CopyMetrics(destination=url, ok=False)
    return metrics.CopyMetrics(destination=url, ok=True, success_at=record.at)


def _cluster_of(path: Path, app: Connection) -> str:
    """Guess the cluster's name, which a failed backup does not know: reuse the file's, if it has exactly one."""
    try:
        succeeded = metrics.clusters_with_success(path.read_text(errors="replace"))
    except OSError:
        succeeded = ()
    return succeeded[0] if len(succeeded) == 1 else _placeholder(app)


def _placeholder(app: Connection) -> str:
    """Return the label of a cluster whose name no snapshot has shown yet."""
    return app.settings.context or "unknown"


def age_problem(catalogues: Sequence[Catalogue], max_age_s: float, now: float) -> str:
    """Return "" if each destination has a good snapshot that is newer than `max_age_s`, or else the problems."""
    groups: dict[str, list[Catalogue]] = {}
    for catalogue in catalogues:
        groups.setdefault(_destination_of_backup(catalogue.url), []).append(catalogue)
    if len(groups) < 2:
        return _age_problem(catalogues, max_age_s, now)
    problems = {destination: _age_problem(group, max_age_s, now) for destination, group in groups.items()}
    return "\n".join(f"{destination}: {problem}" for destination, problem in problems.items() if problem)


def _destination_of_backup(url: str) -> str:
    """Treat the same directory on several nodes as one: `--to node:/DIR` stores each snapshot on only one of them."""
    return re.sub(r"^[^/:]+:(?=/[^/])", "node:", url)


def _age_problem(catalogues: Sequence[Catalogue], max_age_s: float, now: float) -> str:
    # A time in the future comes from a wrong clock, and says nothing about the age.
    copies = [copy for copy in all_copies(catalogues) if copy.record.at <= now]
    newest = max((copy.record.at for copy in copies if copy.is_good), default=None)
    if newest is None:
        return "all snapshots are damaged, or failed their drill" if copies else "no complete snapshot found"
    if now - newest <= max_age_s:
        return ""
    what = "good snapshot" if any(copy.record.at > newest for copy in copies) else "snapshot"
    return f"the newest {what} is {elapsed(now - newest)} old, but --max-age is {format_age(max_age_s)}"
