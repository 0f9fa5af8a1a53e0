"""Restore a snapshot into a temporary etcd, and compare the keys: for `etcd drill`, and before a real restore."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.etcd.backup import metrics
from orchestrator.engine.host import Host
from orchestrator.errors import BackupError
from orchestrator.maintenance.backup_store.records import Drill
from orchestrator.maintenance.backups.drill import results
from orchestrator.maintenance.backups.drill import temporary_server as server
from orchestrator.maintenance.backups.drill.compare_keys import compare_keys, count_keys_arguments
from orchestrator.maintenance.backups.drill.results import summary
from orchestrator.maintenance.backups.drill.schema import DrillResult
from orchestrator.maintenance.backups.repository import Repository, VerifiedSnapshot, open_verified
from orchestrator.maintenance.snapshot_format import contents
from orchestrator.maintenance.snapshot_format.snapshot import Snapshot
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
    """Restore a snapshot into a temporary etcd, and compare the keys.

    With `api_server`, also start an API server, which reads all objects. The result is saved in the record at every
    destination; a failure there is only a warning. It is also written to `metrics_file`.
    """
    say("reading the snapshot")
    with open_verified(repository, name) as copy:
        location = server.resolve_location(app, location, copy, say)
        what = ", with a temporary API server" if api_server else ""
        say(f"restoring it into a temporary etcd on {location.where}{what}")
        test_restore = _drill_with_api_server if api_server else compare_keys
        result = test_restore(location.connect(app), copy, location)
    if copy.stored is None:  # a plain file, not a copy at a destination whose record could be updated
        return replace(result, snapshot=name)
    record = copy.stored.record
    outcome = Drill(at=repository.now(), ok=result.ok, where=result.where, text=summary(result))
    _, failures = repository.rewrite(record, drill=outcome)
    for url, err in failures:
        say(f"cannot save the result in the record at {url}: {err}")
    if metrics_file:
        drill_metrics = metrics.Metrics(cluster=record.cluster, drill_at=outcome.at, drill_ok=outcome.ok)
        metrics.update(metrics_file, drill_metrics)
    return replace(result, snapshot=record.name)


def try_restore(app: Connection, path: Path, expected: Snapshot, node: str, *, trailer: bool) -> None:
    """Restore a local file into a temporary etcd on a node. Raise BackupError if the result differs from it.

    With `trailer`, the file ends with a checksum.
    """
    copy = VerifiedSnapshot(path, str(path), expected, record=None, trailer=trailer)
    raise_if_failed(compare_keys(app.host(node), copy, server.ServerLocation(node)))


def _drill_with_api_server(host: Host, copy: VerifiedSnapshot, location: server.ServerLocation) -> DrillResult:
    kinds = contents.count_objects(copy.path, trailer=copy.trailer).kinds
    # The script counts each resource that a line `kind NAME` in its standard input asks for.
    count_requests = [f"kind {name}" for name in results.objects_by_resource(kinds)]
    script_input = [*count_requests, *server.server_input(copy)]
    output = server.run_on_temporary_server(
        host, copy, location, _READ_OBJECTS, count_keys_arguments(copy.snapshot), script_input
    )
    result = results.compare(copy.path.name, location.node, output, copy.snapshot, copy.record)
    if not result.wrong:  # a bad snapshot is reported as such, even if the encryption keys were unreadable too
        results.check_decryption(sections(output), location.where)
    return results.add_api_server(result, output, kinds)


def raise_if_failed(result: DrillResult) -> None:
    """Raise BackupError if the drill failed."""
    if result.wrong:
        hint = "this snapshot may not be restorable: take a new one, and run the drill again"
        if results.only_encrypted(result):
            hint = f"some objects are encrypted at rest: {results.ENCRYPTION_HINT}"
        raise BackupError(f"{result.snapshot}: the drill on {result.where} failed: {summary(result)}", remedy=hint)
