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
from orchestrator.maintenance.backups.store import records
from orchestrator.maintenance.backups.store.foreign_snapshots import looks_like_snapshot
from orchestrator.maintenance.backups.store.records import Record

#: How many records are read in parallel. In an object store, each one is a separate request.
MAX_PARALLEL_READS = 8


@dataclass(frozen=True, slots=True)
class StoredSnapshot:
    """The copy of a snapshot at one destination. Whatever judges a copy uses these properties."""

    record: Record
    url: str
    record_file: str
    listed_problem: str = ""  # a file is missing or has the wrong size, or the snapshot has no Kubernetes keys
    download_error: str = ""  # why this process could not download it, such as an archived object

    @property
    def problem(self) -> str:
        """Why the copy is unusable, according to the listing or to its last download; "" if it is not."""
        return self.listed_problem or self.record.damage or self.download_error

    @property
    def is_intact(self) -> bool:
        return not self.problem

    @property
    def is_good(self) -> bool:
        """Whether it counts as a backup: it is intact, and did not fail its last drill."""
        return self.is_intact and (self.record.drill is None or self.record.drill.ok)

    @property
    def is_plain_file(self) -> bool:
        """Whether the user chose its file name, with `--to FILE.db`."""
        is_named_after_its_run = self.record.reason in ("pre-upgrade", "pre-restore", "pre-replace", records.PRE_REBOOT)
        return not is_named_after_its_run and self.record_file != self.record.name + records.RECORD_SUFFIX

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
    invalid_records: tuple[tuple[str, str], ...] = ()  # file -> why it is unreadable, or not a valid record
    #: `.db` and `.recovery.tar` files without a record. Some, such as `etcd.db`, are also in `foreign_snapshots`.
    files_without_record: tuple[str, ...] = ()
    #: Snapshots from other tools, newest first. Commands accept their file names.
    foreign_snapshots: tuple[StoreEntry, ...] = ()
    #: Those of `invalid_records` that may well be valid, with the store's error.
    unreadable_records: tuple[tuple[str, StoreError], ...] = ()


def all_copies(catalogues: Iterable[Catalogue]) -> Iterator[StoredSnapshot]:
    """Yield the snapshots of one destination after another."""
    for catalogue in catalogues:
        yield from catalogue.snapshots


def read(store: ReadOnlyStore) -> Catalogue:
    """Read all records of a destination, and compare them with its files.

    An unreadable record, such as an archived one, does not hide the others. If none is readable, raise the first error.
    """
    files = store.list_files()
    sizes = {file.name: file.size_bytes for file in files}
    record_files = [file.name for file in files if _may_be_record(file)]
    with ThreadPoolExecutor(MAX_PARALLEL_READS, "catalogue") as pool:
        results = list(pool.map(lambda name: _read_record(store, name), record_files))
    by_file = dict(zip(record_files, results, strict=True))
    unreadable = {name: result for name, result in by_file.items() if isinstance(result, StoreError)}
    if unreadable:  # another run may have pruned them since they were listed
        unreadable = {file.name: unreadable[file.name] for file in store.list_files() if file.name in unreadable}
    snapshots = []
    invalid_records = []
    for name, result in by_file.items():
        if isinstance(result, Record):
            snapshots.append(StoredSnapshot(result, store.url, name, _problem(result, sizes)))
        elif isinstance(result, SnapshotInvalid) or name in unreadable:
            invalid_records.append((name, str(result)))
    if unreadable and not snapshots:
        raise next(iter(unreadable.values()))

    recorded = {part.file for snapshot in snapshots for part in snapshot.record.files}
    unreadable_stems = tuple(f"{name.removesuffix(records.RECORD_SUFFIX)}." for name in unreadable)
    unrecorded = [file for file in files if file.name not in recorded and not file.name.startswith(unreadable_stems)]
    files_without_record = [file.name for file in unrecorded if _has_backup_suffix(file.name)]
    foreign = [file for file in unrecorded if _is_foreign_snapshot(file.name)]
    return Catalogue(
        store.url,
        snapshots=tuple(sorted(snapshots, key=lambda s: (-s.record.at, s.record.name))),
        invalid_records=tuple(invalid_records),
        files_without_record=tuple(sorted(files_without_record)),
        foreign_snapshots=tuple(sorted(foreign, key=lambda file: (-file.modified, file.name))),
        unreadable_records=tuple(unreadable.items()),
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


def _read_record(store: ReadOnlyStore, name: str) -> Record | SnapshotInvalid | StoreError | None:
    """Return a record, or the error if it is invalid or unreadable; None for a JSON file from another tool."""
    try:
        content = store.get_bytes(name)
        return records.decode(content, name, store.url) if records.is_record(content) else None
    except (SnapshotInvalid, StoreError) as err:
        return err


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
