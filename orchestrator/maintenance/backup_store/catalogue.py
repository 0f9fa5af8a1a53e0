"""List what a destination holds: records, the state of their files, and files without a record.

A destination is a place for etcd backups, such as a directory or a bucket. A record is the JSON file there that
describes a snapshot, and lists its stored files.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from orchestrator.cluster.stores import RECORD_BYTES, ReadOnlyStore, StoreEntry
from orchestrator.errors import SnapshotInvalid, StoreError
from orchestrator.maintenance.backup_store import records
from orchestrator.maintenance.backup_store.foreign_snapshots import looks_like_snapshot
from orchestrator.maintenance.backup_store.records import Record

#: How many records are read in parallel. In an object store, each one is a separate request.
MAX_PARALLEL_READS = 8


@dataclass(frozen=True, slots=True)
class StoredSnapshot:
    """The copy of a snapshot at one destination."""

    record: Record
    url: str
    record_file: str
    problem: str = ""  # a file is missing or has the wrong size, or the snapshot has no Kubernetes keys

    @property
    def is_complete(self) -> bool:
        return not self.problem

    def is_copy_of(self, record: Record) -> bool:
        return self.record.name == record.name and self.record.sha256 == record.sha256

    @property
    def files(self) -> tuple[str, ...]:
        """All file names, the record last, so that a partly deleted snapshot is still listed and gets deleted later."""
        return (*(part.file for part in self.record.files), self.record_file)


@dataclass(frozen=True, slots=True)
class Catalogue:
    """The contents of one destination."""

    url: str
    snapshots: tuple[StoredSnapshot, ...]  # those with a record, newest first
    invalid_records: tuple[tuple[str, str], ...] = ()  # file -> why it is not a valid record
    #: `.db` and `.recovery.tar` files without a record. Some, such as `etcd.db`, are also in `foreign_snapshots`.
    files_without_record: tuple[str, ...] = ()
    #: Snapshots from other tools, newest first. Commands accept their file names.
    foreign_snapshots: tuple[StoreEntry, ...] = ()


def all_copies(catalogues: Iterable[Catalogue]) -> Iterator[StoredSnapshot]:
    """Yield the snapshots of one destination after another."""
    for catalogue in catalogues:
        yield from catalogue.snapshots


def read(store: ReadOnlyStore) -> Catalogue:
    """Read all records of a destination, and compare them with its files."""
    files = store.list_files()
    sizes = {file.name: file.size_bytes for file in files}
    record_files = [file.name for file in files if _may_be_record(file)]
    with ThreadPoolExecutor(MAX_PARALLEL_READS, "catalogue") as pool:
        results = list(pool.map(lambda name: _read_record(store, name), record_files))
    snapshots = []
    invalid_records = []
    for name, result in zip(record_files, results, strict=True):
        if isinstance(result, Record):
            snapshots.append(StoredSnapshot(result, store.url, name, _problem(result, sizes)))
        elif isinstance(result, SnapshotInvalid):
            invalid_records.append((name, str(result)))

    recorded = {part.file for snapshot in snapshots for part in snapshot.record.files}
    unrecorded = [file for file in files if file.name not in recorded]
    files_without_record = [file.name for file in unrecorded if _has_backup_suffix(file.name)]
    foreign = [file for file in unrecorded if _is_foreign_snapshot(file.name)]
    return Catalogue(
        store.url,
        snapshots=tuple(sorted(snapshots, key=lambda s: (-s.record.at, s.record.name))),
        invalid_records=tuple(invalid_records),
        files_without_record=tuple(sorted(files_without_record)),
        foreign_snapshots=tuple(sorted(foreign, key=lambda file: (-file.modified, file.name))),
    )


def _may_be_record(file: StoreEntry) -> bool:
    is_large_foreign_file = file.size_bytes > RECORD_BYTES and not records.is_snapshot_name(file.name)
    return file.name.endswith(records.RECORD_SUFFIX) and not is_large_foreign_file


def _has_backup_suffix(name: str) -> bool:
    """Check for `.db` or `.recovery.tar`, which may be followed by more suffixes, as in `.db.zst.age`."""
    return records.DATA_SUFFIX in name or records.RECOVERY_SUFFIX in name


def _is_foreign_snapshot(name: str) -> bool:
    is_named_by_orchestrator = records.is_snapshot_name(name)
    return not is_named_by_orchestrator and looks_like_snapshot(name)


def _read_record(store: ReadOnlyStore, name: str) -> Record | SnapshotInvalid | None:
    """Return a record, or the error if it is not valid; None for a JSON file from another tool, or a deleted one."""
    try:
        content = store.get_bytes(name)
        return records.decode(content, name, store.url) if records.is_record(content) else None
    except SnapshotInvalid as err:
        return err
    except StoreError:
        if any(file.name == name for file in store.list_files()):
            raise
        return None  # another run has pruned it since it was listed


def _problem(record: Record, sizes: dict[str, int]) -> str:
    for part in record.files:
        if part.file not in sizes:
            return f"{part.file} is missing"
        if sizes[part.file] != part.size_bytes:
            return f"{part.file} has {sizes[part.file]} bytes, not {part.size_bytes}"
    keys_were_counted = bool(record.prefixes)
    if keys_were_counted and not record.has_kubernetes_keys:
        return f"{record.name} contains no Kubernetes keys: it comes from a different etcd"
    return ""
