"""Prepare and check the upload of a backup's files to a destination."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from pathlib import Path

import msgspec

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.stores import Store
from orchestrator.engine.actions import StepContext
from orchestrator.errors import StoreError
from orchestrator.maintenance.backups.store import catalogue, pruning, records
from orchestrator.maintenance.backups.store.destinations.url import missing_directory
from orchestrator.maintenance.backups.store.encryption import measure, pack
from orchestrator.maintenance.backups.store.records import Part, Record


def pack_snapshot(path: Path, record: Record, level: int | None, recipients: tuple[str, ...]) -> tuple[Path, Part]:
    """Compress a snapshot at this zstd `level` unless it is None, and encrypt it if there are `recipients`.

    Return the local file to upload, and its entry in the snapshot's record.
    """
    stored_name = record.name + records.DATA_SUFFIX
    if level is None and not recipients:
        return path, msgspec.structs.replace(record.data, file=stored_name)
    suffix = "" if level is None else ".zst"
    if recipients:
        suffix += ".age"
    packed_path = path.with_name(path.name + suffix)
    packed_path.unlink(missing_ok=True)
    part = pack(path, packed_path, level=level, recipients=recipients, sha256=record.sha256)
    return packed_path, msgspec.structs.replace(part, file=stored_name + suffix)


def refuse_if_still_missing(url: str) -> None:
    """Refuse to create a vanished directory again: it may be on a share that is not mounted."""
    if directory := missing_directory(url):
        mkdir = f"mkdir {shlex.quote(str(directory))}"
        raise StoreError(
            f"{url} had snapshots at the last backup, but no longer exists",
            remedy=f"mount its disk or share and try again; if it was deleted on purpose: {mkdir}",
        )


def upload_recovery_set(reader: ClusterReader, store: Store, staged_file: str, snapshot_name: str) -> Part | None:
    """Upload the recovery set, and return its entry in the record; None if no set is staged."""
    path = reader.local_file(staged_file) if staged_file else None
    if path is None:
        return None
    part = msgspec.structs.replace(measure(path), file=f"{snapshot_name}{records.RECOVERY_SUFFIX}.zst.age")
    store.put(path, part.file, part.sha256)
    return part


def has_complete_copy(snapshots: Iterable[catalogue.StoredSnapshot], record: Record, file_name: str) -> bool:
    """Return whether one of the snapshots is a complete copy. With an empty `file_name`, its file may have any name."""
    copies = [copy for copy in snapshots if copy.is_copy_of(record) and copy.is_intact]
    if file_name:
        return any(copy.record.data.file == file_name for copy in copies)
    return bool(copies)


def delete_expired(store: Store, reasons: dict[str, str], run: StepContext) -> list[StoreError]:
    """Delete the snapshots in `reasons`, report each one, and return the errors."""

    def report(name: str) -> None:
        run.emit("etcd.removed", destination=store.url, snapshot=name, why=reasons[name])

    return pruning.delete(store, catalogue.read(store).snapshots, reasons, guard=run.guard, on_deleted=report)
