"""Write the result of a backup, or of its resume, to the metrics file.

The file is for node_exporter's textfile collector. Its values come from the snapshot's `Record`, the metadata that is
stored next to each copy.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from orchestrator.cluster.ca_history import former_cas
from orchestrator.cluster.connection import Connection
from orchestrator.commands.etcd.backup import metrics
from orchestrator.engine import journal, runs
from orchestrator.engine.stopping import interrupted_by_sigterm
from orchestrator.errors import BackupError, OrchestratorError, StoreError
from orchestrator.maintenance.backups import command as backups
from orchestrator.maintenance.backups.plan import KIND as BACKUP_KIND
from orchestrator.maintenance.backups.repository import DESTINATION_ERRORS
from orchestrator.maintenance.backups.resumed import why_not_successful
from orchestrator.maintenance.backups.steps import StoreSnapshot
from orchestrator.maintenance.backups.store.catalogue import StoredSnapshot
from orchestrator.maintenance.backups.store.clusters import ClusterKey, key_of

if TYPE_CHECKING:
    from orchestrator.kube.session import Session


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


def resume[T](app: Connection, name: str, resume_run: Callable[[str], T]) -> T:
    """Resume a run with `resume_run`. If it is a backup that was started with a metrics file, write the result there.

    If the run cannot be resumed at all, the file stays as it is. A backup that has finished, but with a failed drill or
    an old snapshot, raises BackupError.
    """
    journalled = journal.read(runs.directory(runs.resolve(name)))
    plan = journalled.plan
    path = journalled.meta.get(runs.METRICS)
    attempt = None
    if path and plan.kind == BACKUP_KIND and not journalled.ended:
        urls = next(plan.steps_of(StoreSnapshot.Params)).params.destinations
        attempt = Attempt(Path(path), urls, journalled.started, plan.nodes()[0])
    try:
        with interrupted_by_sigterm():  # so that the metrics record the failure
            outcome = resume_run(journalled.run)
    except (KeyboardInterrupt, OrchestratorError) as err:
        was_resumed = isinstance(err, KeyboardInterrupt) or bool(err.run)  # only then does an error have the run's ID
        if attempt and was_resumed:
            write_failure(app, attempt, err, run=journalled.run)
        raise
    finished = journal.read(runs.directory(journalled.run))
    problem = why_not_successful(finished) if finished.state == "finished" else ""
    if attempt:
        write_metrics(app, attempt, journalled.run, failed=bool(problem))
    if problem:
        raise BackupError(
            f"run {journalled.run} has finished, and its snapshot is stored, but {problem}",
            remedy="run the backup again, to take a new snapshot",
        )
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
    stored = _copies_by_destination(app, attempt, run) if run else {}  # a backup may fail before it starts a run
    is_good_everywhere = len(stored) == len(attempt.destinations) and all(copy.is_good for copy in stored.values())
    now = app.clock.wall()
    record = next((copy.record for copy in stored.values()), None)
    session = app.session_without_login()
    cluster = key_of(record) if record else _cluster_of_failure(app, attempt.path, session)
    new = metrics.Metrics(
        cluster=cluster.name,
        ca_sha256=cluster.ca_sha256,
        attempt_at=now,
        attempt_ok=is_good_everywhere and not failed,
        copies=tuple(_copy_metrics(url, stored.get(url)) for url in attempt.destinations),
    )
    if record and is_good_everywhere:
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
    former = former_cas(session) if session and record else ()
    placeholder = _placeholder(app, session) if record else None
    metrics.update(attempt.path, new, placeholder=placeholder, former_cas=former)


def _copies_by_destination(app: Connection, attempt: Attempt, run: str) -> dict[str, StoredSnapshot]:
    """Return the run's snapshot from each readable destination that has it."""
    copies = {}
    for url in attempt.destinations:
        with contextlib.suppress(*DESTINATION_ERRORS):
            copies[url] = backups.result_of_run(app, [url], run, attempt.node).copies[0]
    return copies


def _copy_metrics(url: str, copy: StoredSnapshot | None) -> metrics.CopyMetrics:
    if copy is None:
        return metrics.CopyMetrics(destination=url, ok=False)
    return metrics.CopyMetrics(destination=url, ok=True, success_at=copy.record.at if copy.is_good else None)


def _cluster_of_failure(app: Connection, path: Path, session: Session | None) -> ClusterKey:
    """Find in the metrics file the labels of a cluster whose backup failed before it had a snapshot."""
    placeholder = _placeholder(app, session)
    try:
        text = path.read_text(errors="replace")
    except OSError:
        return placeholder
    named = metrics.named_clusters(text)
    with_same_ca = [key for key in named if key.ca_sha256 and placeholder.ca_sha256.startswith(key.ca_sha256)]
    if with_same_ca:
        return with_same_ca[0] if len(with_same_ca) == 1 else placeholder
    known = metrics.clusters_with_success(text)
    if len(known) != 1:
        return placeholder
    if session is None or not known[0].ca_sha256:
        return known[0]
    # The kubeconfig has another CA behind a proxy, or after a replacement.
    earlier = runs.journals_of(BACKUP_KIND, session.server)
    has_written_it = any(run.state == "finished" and run.meta.get(runs.METRICS) == str(path) for run in earlier)
    return known[0] if has_written_it else placeholder


def _placeholder(app: Connection, session: Session | None) -> ClusterKey:
    """Return the labels of a cluster whose name no snapshot has shown yet."""
    return ClusterKey(app.settings.context or "unknown", session.ca_sha256 if session else "")
