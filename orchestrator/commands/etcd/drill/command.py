"""Restore a snapshot into a temporary etcd, and compare the keys: for `etcd drill`, and before a real restore.

A snapshot's record is the metadata that is stored next to each copy. It also keeps the result of the last drill.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from msgspec.structs import replace

from orchestrator.cli import output as terminal
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.etcd.backup import metrics
from orchestrator.engine.host import Host
from orchestrator.errors import BackupError, OrchestratorError, SnapshotInvalid
from orchestrator.local.paths import is_file
from orchestrator.maintenance.backups.drill import results
from orchestrator.maintenance.backups.drill import temporary_server as server
from orchestrator.maintenance.backups.drill.compare_keys import compare_keys, count_keys_arguments
from orchestrator.maintenance.backups.drill.results import summary
from orchestrator.maintenance.backups.drill.schema import DrillResult
from orchestrator.maintenance.backups.format import contents
from orchestrator.maintenance.backups.format.snapshot import Snapshot
from orchestrator.maintenance.backups.repository import Repository, VerifiedSnapshot, open_verified
from orchestrator.maintenance.backups.snapshot_steps import read_record
from orchestrator.maintenance.backups.store.records import Drill, Record
from orchestrator.shell import script

#: Lists all objects page by page, so that each is decrypted and decoded, and counts them by the lists' metadata.
#: Source: Kubernetes API concepts, "Retrieving large results sets in chunks": `continue`, `remainingItemCount`. The
#: metadata comes first in lists of built-in kinds, and last in those of custom resources: seen on 1.36 and 1.37.
_READ_OBJECTS = script(__file__, "../../../maintenance/backups/drill/read_objects.sh")


def drill(
    app: Connection,
    repository: Repository,
    name: str,
    location: server.ServerLocation,
    say: Callable[[str], None],
    *,
    api_server: bool = False,
    metrics_file: Path | None = None,
) -> DrillResult:
    """Restore a snapshot into a temporary etcd, and compare that etcd's keys with the snapshot's.

    With `api_server`, also start an API server, which reads all objects. The result is saved in the record at every
    destination; a failure there is only a warning. It is also written to `metrics_file`, where a damaged snapshot
    counts as a failed drill.
    """
    say("reading the snapshot")
    with ExitStack() as stack:
        try:
            verified = stack.enter_context(open_verified(repository, name, for_check=True))
        except SnapshotInvalid:
            if metrics_file:
                _write_metrics(metrics_file, _find_record(repository, name), repository.now(), ok=False)
            raise
        location = server.resolve_location(app, location, verified, say)
        what = ", with a temporary API server" if api_server else ""
        say(f"restoring it into a temporary etcd on {location.where}{what}")
        test_restore = _drill_with_api_server if api_server else compare_keys
        result = test_restore(location.connect(app), verified, location)
    finished_at = repository.now()
    if not result.inconclusive:
        outcome = Drill(at=finished_at, ok=result.ok, where=result.where, text=summary(result))
        _save_outcome(repository, verified, outcome, say)
    # A backup whose Secrets cannot be decrypted needs an alert, although another key might still open it.
    if metrics_file and (not result.inconclusive or results.only_decryption_failed(result)):
        _write_metrics(metrics_file, verified.record, finished_at, ok=result.ok)
    full_name = verified.stored.record.name if verified.stored else name  # `name` may be `last`, or a prefix
    return replace(result, snapshot=full_name)


def _save_outcome(
    repository: Repository, verified: VerifiedSnapshot, outcome: Drill, say: Callable[[str], None]
) -> None:
    if verified.file_copy:
        repository.save_result(verified.file_copy, drill=outcome)
    elif verified.stored:
        _, failures = repository.rewrite(verified.stored.record, drill=outcome)
        for url, err in failures:
            say(f"cannot save the result in the record at {url}: {err}")


def _find_record(repository: Repository, name: str) -> Record | None:
    """Return the record of a snapshot that cannot be opened; None if none is found."""
    try:
        if is_file(Path(name)):
            return read_record(Path(name))
        return repository.copies(name, for_check=True).copies[0].record
    except OrchestratorError:
        return None


def _write_metrics(path: Path, record: Record | None, at: float, *, ok: bool) -> None:
    """Write the result for the record's cluster. Without a record, print a warning, even with --quiet."""
    if record is None:
        terminal.say(f"warning: {path} was not updated: found no record that identifies the snapshot's cluster")
        return
    metrics.update(path, metrics.Metrics(cluster=record.cluster, ca_sha256=record.ca_sha256, drill_at=at, drill_ok=ok))


def try_restore(app: Connection, path: Path, expected: Snapshot, node: str, *, has_checksum: bool) -> None:
    """Restore a local file into a temporary etcd on a node. Raise BackupError if the result differs from it.

    With `has_checksum`, the file ends with a checksum.
    """
    verified = VerifiedSnapshot(path, str(path), expected, record=None, has_checksum=has_checksum)
    raise_if_failed(compare_keys(app.host(node), verified, server.ServerLocation(node)))


def _drill_with_api_server(host: Host, verified: VerifiedSnapshot, location: server.ServerLocation) -> DrillResult:
    kinds = contents.count_objects(verified.path, has_checksum=verified.has_checksum).kinds
    # The script counts each resource that a line `kind NAME` in its standard input asks for.
    count_requests = [f"kind {name}" for name in results.objects_by_resource(kinds)]
    script_input = [*count_requests, *server.server_input(verified)]
    output = server.run_on_temporary_server(
        host, verified, location, _READ_OBJECTS, count_keys_arguments(verified.snapshot), script_input
    )
    result = results.compare(verified.path.name, location.node, output, verified.snapshot, verified.record)
    if result.ok:  # a bad snapshot is reported as such, even if the encryption keys were unreadable too
        results.check_decryption(sections(output), location.where)
    return results.add_api_server(result, output, kinds)


def raise_if_failed(result: DrillResult) -> None:
    """Raise BackupError if the drill failed."""
    if result.ok:
        return
    outcome, hint = "failed", "this snapshot may not be restorable: take a new one, and run the drill again"
    if results.only_decryption_failed(result):
        hint = f"some objects are encrypted at rest: {results.ENCRYPTION_HINT}"
    elif result.inconclusive:
        outcome, hint = "could not run", f"{results.inconclusive_hint(result)}, and try again"
    raise BackupError(f"{result.snapshot}: the drill on {result.where} {outcome}: {summary(result)}", remedy=hint)
