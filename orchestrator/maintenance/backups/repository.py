"""Find snapshots at destinations, download and decrypt them, and verify them by reading every byte.

A destination is a directory or a bucket, and its catalogue lists the copies of snapshots in it. Each copy has a record:
a JSON file with its checksums. It may also have a recovery set: the files for rebuilding a control plane node.
"""

from __future__ import annotations

import contextlib
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import msgspec

from orchestrator import suggest
from orchestrator.cluster import topology
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.stores import RECORD_BYTES, Store
from orchestrator.directory_lock import is_unused, locked
from orchestrator.engine import runs
from orchestrator.engine.events import Event
from orchestrator.engine.host import Host
from orchestrator.errors import (
    ApiError,
    ApiNotFound,
    BackupError,
    BadUsage,
    FactUnreadable,
    HostError,
    OrchestratorError,
    Refused,
    SnapshotInvalid,
    StoreError,
)
from orchestrator.maintenance.backup_store import catalogue, encryption, foreign_snapshots, records
from orchestrator.maintenance.backup_store.catalogue import Catalogue, StoredSnapshot
from orchestrator.maintenance.backup_store.destinations.url import (
    is_remote_file,
    join_url,
    open_store,
    parse_destination,
    split_file,
)
from orchestrator.maintenance.backup_store.records import Part, Record
from orchestrator.maintenance.backups import recovery_archive
from orchestrator.maintenance.backups.snapshot_steps import STAGING, read_record, record_name
from orchestrator.maintenance.snapshot_format.snapshot import Snapshot, examine
from orchestrator.output.schema import Shape
from orchestrator.spelling import closest

#: The name prefix of temporary directories.
_TEMP_PREFIX = "open-"
#: Errors of one destination, after which the others are still tried.
DESTINATION_ERRORS = (BackupError, HostError, ApiError)


class DestinationFailure(NamedTuple):
    """A destination that could not be read or written."""

    url: str
    error: OrchestratorError


class FoundCopies(NamedTuple):
    """Which destinations have a snapshot."""

    copies: tuple[StoredSnapshot, ...]
    urls_without_copy: tuple[str, ...]
    unreadable: tuple[DestinationFailure, ...]


def default_directory() -> Path:
    """Return the default destination for this user's snapshots."""
    return runs.snapshots()


class Repository:
    """The snapshots of several destinations. Only destinations on a node's disk need a cluster."""

    def __init__(
        self,
        app: Connection,
        destinations: Sequence[str],
        node: str = "",
        *,
        identities: Sequence[Path] = (),
        expects_checksum_trailer: bool = True,
    ) -> None:
        self._app = app
        self._snapshot_node = node  # the destination `node:/DIR` is a directory on it
        self.identities = tuple(identities)  # the key files that decrypt snapshots
        #: False to read a copy of `member/snap/db`, which has no checksum at its end.
        self.expects_checksum_trailer = expects_checksum_trailer
        urls = [parse_destination(destination).url for destination in destinations]
        unique_urls = tuple(dict.fromkeys(urls))
        self.urls = unique_urls or (str(default_directory()),)

    def store(self, url: str) -> Store:
        return open_store(url, resolve_host=self._host)

    def _host(self, name: str) -> Host:
        """Return the host of a destination: an SFTP server, a node by name, or the snapshot's node for `node`."""
        if name.startswith("sftp://"):
            return self._app.external_host(name)
        node = self._snapshot_node if name == "node" else name
        if not node:
            raise BadUsage('"node:" is valid only in --to of `etcd backup`', remedy="use the node's name: NODE:/DIR")
        ensure_destination_known(self._app, node)
        return self._app.host(node)

    def catalogues(self, cluster: str = "") -> tuple[tuple[Catalogue, ...], tuple[DestinationFailure, ...]]:
        """Read the snapshots of a cluster, or of all for "". Return what was read, and what could not be."""
        catalogues = []
        unreadable = []
        for url in self.urls:
            try:
                listing = catalogue.read(self.store(url))
                snapshots = tuple(s for s in listing.snapshots if not cluster or s.record.cluster == cluster)
                catalogues.append(replace(listing, snapshots=snapshots))
            except DESTINATION_ERRORS as err:
                unreadable.append(DestinationFailure(url, err))
        return tuple(catalogues), tuple(unreadable)

    def find(self, name: str) -> StoredSnapshot:
        """Find a snapshot by its name, a prefix of its name, or `last` for the newest complete one."""
        return self._choose(name, *self.catalogues())

    def copies(self, name: str) -> FoundCopies:
        """Find all copies of a snapshot, the destinations without one, and those that could not be read."""
        catalogues, unreadable = self.catalogues()
        copies = _copies_of(catalogues, self._choose(name, catalogues, unreadable).record)
        urls_with_copy = {s.url for s in copies}
        return FoundCopies(copies, tuple(c.url for c in catalogues if c.url not in urls_with_copy), unreadable)

    def _choose(
        self, name: str, catalogues: Sequence[Catalogue], unreadable: Sequence[DestinationFailure]
    ) -> StoredSnapshot:
        if not name:
            raise BadUsage("the snapshot name is empty", remedy=suggest.orchestrator("etcd list"))
        newest_first = sorted(catalogue.all_copies(catalogues), key=lambda copy: -copy.record.at)
        copies = _newest_usable(newest_first, self.now()) if name == "last" else _matching_name(newest_first, name)
        names = sorted({copy.record.name for copy in copies})
        if not names:
            raise self._not_found(name, catalogues, unreadable)
        if len(names) > 1:
            raise BadUsage(f"several snapshots begin with {name!r}", remedy=f"use one of: {', '.join(names[:5])}")
        if name == "last":
            read_errors = [f"cannot read {url}: {err}" for url, err in unreadable]
            read_errors += [why for listing in catalogues for _, why in listing.invalid_records]
            self.warn_if_newer_may_exist(names[0], read_errors)
        return next((copy for copy in copies if copy.is_complete), copies[0])

    def warn_if_newer_may_exist(self, chosen: str, read_errors: Sequence[str]) -> None:
        """Warn if `last` was chosen from a partial list. It is not refused: a restore must survive a lost disk."""
        if read_errors:
            why = f"`last` is {chosen}, which may not be the newest: {'; '.join(read_errors)}"
            self._app.sink.emit(Event("backups.unreadable", {"why": why}, "warning"))

    def _not_found(
        self, name: str, catalogues: Sequence[Catalogue], unreadable: Sequence[DestinationFailure]
    ) -> BadUsage:
        known = [copy.record.name for copy in catalogue.all_copies(catalogues)]
        for listing in catalogues:
            known += [file.name for file in listing.foreign_snapshots]
        hint = "pass the destination that has it with --from"
        if known:
            hint = f"did you mean {closest(name, known, min_similarity=0.3) or known[0]}?"
        read_errors = "".join(f"; cannot read {url}: {err}" for url, err in unreadable)
        return BadUsage(
            f"snapshot {name!r} not found in {', '.join(self.urls)}{read_errors}",
            remedy=f"{hint}\nto list the snapshots: {suggest.orchestrator('etcd list')}",
        )

    def find_file(self, name: str) -> str:
        """Return the destination that has a file of this name; "" if there is none."""
        failure: OrchestratorError | None = None
        for url in self.urls:
            try:
                if any(file.name == name for file in self.store(url).list_files()):
                    return url
            except DESTINATION_ERRORS as err:
                failure = failure or err
        if failure:
            raise failure
        return ""

    def rewrite(self, record: Record, **changes: object) -> tuple[tuple[str, ...], tuple[DestinationFailure, ...]]:
        """Change the record of a snapshot everywhere. Return where it is changed, and where that failed."""
        catalogues, unreadable = self.catalogues()
        updated = []
        failed = list(unreadable)
        for copy in _copies_of(catalogues, record):
            try:
                self.rewrite_copy(copy, **changes)
                updated.append(copy.url)
            except DESTINATION_ERRORS as err:
                failed.append(DestinationFailure(copy.url, err))
        return tuple(updated), tuple(failed)

    def rewrite_copy(self, copy: StoredSnapshot, **changes: object) -> None:
        """Change the record of one copy. The record is read again: it may have been pinned or deleted since."""
        store = self.store(copy.url)
        current = records.decode(store.get_bytes(copy.record_file), copy.record_file, copy.url)
        if current.sha256 != copy.record.sha256:
            raise StoreError(f"{copy.url}: {copy.record_file} now describes a different snapshot", remedy="try again")
        store.put_bytes(records.encode(msgspec.structs.replace(current, **changes)), copy.record_file)

    def now(self) -> float:
        return self._app.clock.wall()

    def fetch(self, url: str, part: Part, target: Path) -> None:
        """Download one file of a snapshot, and compare its checksum with the record's."""
        self.store(url).get(part.file, target, limit_bytes=part.size_bytes)
        if (actual := encryption.measure(target).sha256) != part.sha256:
            raise SnapshotInvalid(
                f"{url}: {part.file} has SHA-256 {actual[:16]}…, but its record says {part.sha256[:16]}…",
                remedy="the file was modified or damaged; use another snapshot, or another destination",
            )


def _matching_name(copies: Sequence[StoredSnapshot], name: str) -> list[StoredSnapshot]:
    exact = [copy for copy in copies if copy.record.name == name]
    return exact or [copy for copy in copies if copy.record.name.startswith(name)]


def _newest_usable(newest_first: Sequence[StoredSnapshot], now: float) -> list[StoredSnapshot]:
    # A time in the future comes from a wrong clock. A pre-restore snapshot holds the state that was discarded.
    usable = [copy for copy in newest_first if copy.is_complete and copy.record.at <= now]
    preferred = [copy for copy in usable if copy.record.reason != "pre-restore"]
    return preferred[:1] or usable[:1]


def ensure_destination_known(app: Connection, node: str) -> None:
    """Make sure that the node in `NODE:/PATH` can be reached, even if the API server is down or has lost its data."""
    try:
        app.host(node)
    except ApiError as err:
        # This comes first, because it gives `app` an offline session if it has none, and `known_hosts` needs one.
        offline_topology = topology.start_offline_session(app, err, [node])
        is_unknown_everywhere = isinstance(err, ApiNotFound) and node not in topology.known_hosts(app)
        if is_unknown_everywhere:
            raise
        offline_topology.connect()  # by the node's saved address, or else by its name


def _copies_of(catalogues: Sequence[Catalogue], record: Record) -> tuple[StoredSnapshot, ...]:
    return tuple(copy for copy in catalogue.all_copies(catalogues) if copy.is_copy_of(record))


# ---- open a snapshot --------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class VerifiedSnapshot:
    """A decrypted snapshot that was read completely."""

    path: Path  # the file, which exists until the end of the context
    where: str  # the file, or name and destination, for messages
    snapshot: Snapshot
    record: Record | None  # None for a file without one
    stored: StoredSnapshot | None = None  # the copy at a destination; None for a file
    has_checksum: bool = True  # the file has a checksum at its end
    location: str = ""  # for a file: its absolute path, `NODE:/PATH` or URL, as commands accept it


@contextlib.contextmanager
def open_verified(repository: Repository, name: str) -> Iterator[VerifiedSnapshot]:
    """Verify a snapshot, and yield its decrypted file, which is valid inside the context.

    `name` is a local file, a file at a destination (`cp-1:/opt/backup/etcd.db`), or a name, as for `Repository.find`.
    """
    opened: contextlib.AbstractContextManager[VerifiedSnapshot]
    if Path(name).is_file():
        opened = _open_local_file(repository, name)
    elif is_remote_file(name):
        url, file = split_file(name)
        opened = _open_stored_file(repository, url, file)
    elif "/" in name:
        raise BadUsage(
            f"file {name} not found",
            remedy=f"check the path, or list the snapshots: {suggest.orchestrator('etcd list')}",
        )
    else:
        opened = _open_by_name(repository, name)
    with opened as verified:
        yield verified


def reopen(repository: Repository, verified: VerifiedSnapshot) -> contextlib.AbstractContextManager[VerifiedSnapshot]:
    """Open the same copy again after its context has ended. Its name alone could select another, damaged copy."""
    if verified.stored:
        return _open_recorded(repository, verified.stored)
    return open_verified(repository, verified.location)


def _open_by_name(repository: Repository, name: str) -> contextlib.AbstractContextManager[VerifiedSnapshot]:
    try:
        copy = repository.find(name)
    except BadUsage:  # no single record has this name, but a file from another tool may
        url = repository.find_file(name) if name else ""
        if not url:
            raise
        return _open_stored_file(repository, url, name)
    return _open_recorded(repository, copy)


@contextlib.contextmanager
def _open_local_file(repository: Repository, name: str) -> Iterator[VerifiedSnapshot]:
    path = Path(name)
    with contextlib.ExitStack() as stack:
        # Only a file that has to be unpacked needs a directory to write to.
        directory = stack.enter_context(temp_directory()) if foreign_snapshots.is_packed(path) else path.parent
        verified = _verify_file(repository, path, _own_record(path), name, directory)
        yield replace(verified, location=str(path.absolute()))


@contextlib.contextmanager
def _open_stored_file(repository: Repository, url: str, file: str) -> Iterator[VerifiedSnapshot]:
    with temp_directory() as directory:
        store = repository.store(url)
        store.get(file, directory / file, limit_bytes=foreign_snapshots.LIMIT_BYTES)
        record = _fetch_record(store, directory / file)
        verified = _verify_file(repository, directory / file, record, f"{file} at {url}", directory)
        yield replace(verified, location=join_url(store.url, file))


def _fetch_record(store: Store, snapshot: Path) -> Record | None:
    """Download the record of a downloaded snapshot, if it has one."""
    record_file = snapshot.with_name(record_name(snapshot.name))
    with contextlib.suppress(StoreError):  # files from other tools have no record
        store.get(record_file.name, record_file, limit_bytes=RECORD_BYTES)
    return _own_record(snapshot)


def _own_record(snapshot: Path) -> Record | None:
    """Read the record next to a snapshot file; None if the file has none of its own."""
    record = read_record(snapshot)
    # A rotated file such as `x.db.1` maps to the same record name as `x.db`, but that record does not describe it.
    is_rotated_file = record is not None and snapshot.name.startswith(f"{record.data.file}.")
    return None if is_rotated_file else record


def _verify_file(
    repository: Repository, path: Path, record: Record | None, where: str, directory: Path
) -> VerifiedSnapshot:
    """Decompress a file into `directory` if needed, and read it completely. Compare it with its record."""
    plain = foreign_snapshots.unpack(path, directory, repository.identities)
    has_checksum_trailer = repository.expects_checksum_trailer
    snapshot = examine(plain, has_checksum=has_checksum_trailer)
    # A copy of `member/snap/db` has no trailer, so it cannot have the checksum of a snapshot.
    if record and has_checksum_trailer and record.sha256 != snapshot.sha256:
        raise SnapshotInvalid(
            f"{where} does not match the record of {record.name}",
            remedy=f"use another snapshot; if you replaced it on purpose, delete its record {record_name(path.name)}",
        )
    return VerifiedSnapshot(plain, where, snapshot, record, has_checksum=has_checksum_trailer)


@contextlib.contextmanager
def _open_recorded(repository: Repository, copy: StoredSnapshot) -> Iterator[VerifiedSnapshot]:
    if copy.problem:
        raise SnapshotInvalid(
            f"{copy.url}: {copy.problem}", remedy=f"use another snapshot: {suggest.orchestrator('etcd list')}"
        )
    with temp_directory() as directory:
        path = _fetch_plain(repository, copy, directory)
        yield VerifiedSnapshot(path, f"{copy.record.name} at {copy.url}", examine(path), copy.record, copy)


def _fetch_plain(repository: Repository, copy: StoredSnapshot, directory: Path) -> Path:
    """Download a snapshot into `directory`, decrypt and decompress it, and return the resulting file."""
    record = copy.record
    identities = repository.identities
    if record.encrypted and not identities:
        raise BadUsage(f"{record.name} is encrypted", remedy="pass the private key with --identity FILE")
    stored = directory / record.data.file
    plain = directory / f"{record.name}.plain.db"
    repository.fetch(copy.url, record.data, stored)
    _, ending = records.split_name(record.data.file)
    compressed = ".zst" in ending
    if not record.encrypted and not compressed:
        return stored
    part = encryption.unpack(stored, plain, compressed=compressed, identities=identities, limit_bytes=record.size_bytes)
    stored.unlink()
    if part.sha256 != record.sha256:
        raise SnapshotInvalid(f"{copy.url}: {record.name} does not match its record", remedy="use another snapshot")
    return plain


# ---- verify all copies ------------------------------------------------------------------------------------------


class Copy(Shape):
    """The copy of a snapshot at one destination."""

    url: str  # The destination.
    exists: bool = msgspec.field(default=True, name="there")  # Whether the destination has a copy.
    #: Why the copy is damaged. Empty if it is intact, or does not exist.
    problem: str = msgspec.field(default="", name="wrong")
    #: Why no machine can be rebuilt from the recovery set. Empty if one can, null without a set.
    recovery_problem: str | None = msgspec.field(default=None, name="recoverySet")


@dataclass(frozen=True, slots=True)
class VerifiedCopies:
    first_intact: VerifiedSnapshot  # the first intact copy. Its file is deleted
    copies: tuple[Copy, ...] = ()  # the result for each destination that could be read; none for a file
    failures: tuple[OrchestratorError, ...] = ()  # why copies are damaged, and why destinations could not be read
    failed_updates: tuple[DestinationFailure, ...] = ()  # where the time of the verification could not be written


def verify(repository: Repository, name: str) -> VerifiedCopies:
    """Verify a file, or each copy of a snapshot and its recovery set. Write the time to the records of intact copies.

    If no copy is intact, raise the first copy's error, with the other errors as notes.
    """
    if found := _recorded_copies(repository, name):
        return _verify_copies(repository, found)
    with open_verified(repository, name) as verified:
        return VerifiedCopies(verified)


def _recorded_copies(repository: Repository, name: str) -> FoundCopies | None:
    """Return the copies of a snapshot; None unless `name` identifies one in the catalogues."""
    if "/" in name or Path(name).is_file():
        return None
    try:
        return repository.copies(name)
    except BadUsage:  # it may be a file from another tool. If not, `open_verified` raises this error again
        return None


def _verify_copies(repository: Repository, found: FoundCopies) -> VerifiedCopies:
    intact: list[VerifiedSnapshot] = []
    verifications: list[Copy] = []
    failures: list[OrchestratorError] = []
    failed_updates: list[DestinationFailure] = []
    for stored in found.copies:
        try:
            with _open_recorded(repository, stored) as verified:
                recovery_problem = _recovery_problem(repository, stored)
        except DESTINATION_ERRORS as err:
            verifications.append(Copy(stored.url, problem=str(err)))
            failures.append(err)
            continue
        intact.append(verified)
        verifications.append(Copy(stored.url, recovery_problem=recovery_problem))
        try:
            repository.rewrite_copy(stored, reverified_at=repository.now())
        except DESTINATION_ERRORS as err:
            failed_updates.append(DestinationFailure(stored.url, err))
    failures += [failure.error for failure in found.unreadable]
    if not intact:
        for other in failures[1:]:
            failures[0].add_note(str(other))
        raise failures[0]
    verifications += [Copy(url, exists=False) for url in found.urls_without_copy]
    return VerifiedCopies(intact[0], tuple(verifications), tuple(failures), tuple(failed_updates))


def _recovery_problem(repository: Repository, copy: StoredSnapshot) -> str | None:
    """Return why no machine can be rebuilt from the recovery set; "" if one can, None without a set."""
    part = copy.record.recovery
    if part is None:
        return None
    with temp_directory() as directory:
        stored = directory / part.file
        repository.fetch(copy.url, part, stored)
        try:
            with encryption.decrypt_to_memory(stored, repository.identities, recovery_archive.LIMIT_BYTES) as memory:
                recovery_archive.read(memory, part.file)
        except (Refused, FactUnreadable) as err:
            return str(err)
    return ""


# ---- temporary files --------------------------------------------------------------------------------------------


@contextlib.contextmanager
def temp_directory() -> Iterator[Path]:
    """Create a directory for decrypted copies next to the snapshots, because /tmp may be small or in memory."""
    parent = default_directory() / STAGING
    parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        with locked(parent):
            for leftover in filter(is_unused, parent.glob(f"{_TEMP_PREFIX}*")):
                shutil.rmtree(leftover, ignore_errors=True)
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=_TEMP_PREFIX, dir=parent)))
            stack.enter_context(locked(directory))
        yield directory
