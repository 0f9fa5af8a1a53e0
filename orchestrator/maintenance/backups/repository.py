"""Find snapshots at destinations, download and decrypt them, and verify them by reading every byte.

A destination is a directory or a bucket, and its catalogue lists the copies of snapshots in it. Each copy has a record:
a JSON file with its checksums. It may also have a recovery set: the files for rebuilding a control plane node.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import msgspec

from orchestrator.cluster import topology
from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.stores import RECORD_BYTES, Store
from orchestrator.engine import runs
from orchestrator.engine.events import Event
from orchestrator.engine.host import Host
from orchestrator.errors import (
    ApiError,
    ApiNotFound,
    BackupError,
    BadUsage,
    HostError,
    OrchestratorError,
    SnapshotInvalid,
    StoreError,
)
from orchestrator.local.directory_lock import is_unused, locked
from orchestrator.local.paths import is_file
from orchestrator.maintenance.backups.format.snapshot import Snapshot, examine
from orchestrator.maintenance.backups.snapshot_steps import STAGING, read_record, record_name
from orchestrator.maintenance.backups.store import catalogue, clusters, encryption, foreign_snapshots, records
from orchestrator.maintenance.backups.store.catalogue import Catalogue, StoredSnapshot
from orchestrator.maintenance.backups.store.destinations.base import readable
from orchestrator.maintenance.backups.store.destinations.directory import DirectoryStore
from orchestrator.maintenance.backups.store.destinations.url import (
    is_remote_file,
    join_url,
    open_store,
    parse_destination,
    split_file,
)
from orchestrator.maintenance.backups.store.records import Part, Record
from orchestrator.maintenance.backups.this_cluster import keys_of_this_cluster
from orchestrator.messages import suggest
from orchestrator.messages.spelling import closest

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
        """Read the snapshots that match `--cluster`. Return what was read, and what could not be."""
        catalogues = []
        unreadable = []
        for url in self.urls:
            try:
                listing = catalogue.read(self.store(url))
                snapshots = tuple(s for s in listing.snapshots if clusters.matches(s.record, cluster))
                catalogues.append(replace(listing, snapshots=snapshots))
            except DESTINATION_ERRORS as err:
                unreadable.append(DestinationFailure(url, err))
        return tuple(catalogues), tuple(unreadable)

    def find(self, name: str) -> StoredSnapshot:
        """Find a snapshot by its name, a prefix of its name, or `last` for the newest good one."""
        return self._choose(name, *self.catalogues(), for_check=False)

    def copies(self, name: str, *, for_check: bool = False) -> FoundCopies:
        """Find all copies of a snapshot, the destinations without one, and those that could not be read.

        With `for_check`, `last` includes snapshots that an earlier check found bad, so that a retry fails too.
        """
        catalogues, unreadable = self.catalogues()
        record = self._choose(name, catalogues, unreadable, for_check=for_check).record
        copies = _copies_of(catalogues, record)
        unreadable += _unreadable_records(catalogues, lambda file: file.startswith(f"{record.name}."))
        possible_urls = {copy.url for copy in copies} | {failure.url for failure in unreadable}
        return FoundCopies(copies, tuple(c.url for c in catalogues if c.url not in possible_urls), unreadable)

    def _choose(
        self, name: str, catalogues: Sequence[Catalogue], unreadable: Sequence[DestinationFailure], *, for_check: bool
    ) -> StoredSnapshot:
        if not name:
            raise BadUsage("the snapshot name is empty", remedy=suggest.orchestrator("etcd list"))
        newest_first = sorted(catalogue.all_copies(catalogues), key=lambda copy: -copy.record.at)
        if name == "last":
            newest_first = self._of_this_cluster(newest_first)
            copies = _newest_usable(newest_first, self.now(), only_good=not for_check)
        else:
            copies = _matching_name(newest_first, name)
        names = sorted({copy.record.name for copy in copies})
        if not names:
            if hidden := _unreadable_records(catalogues, lambda file: file.startswith(name)):
                raise hidden[0].error
            raise self._not_found(name, catalogues, unreadable)
        if len(names) > 1:
            raise BadUsage(f"several snapshots begin with {name!r}", remedy=f"use one of: {', '.join(names[:5])}")
        if name == "last":
            later = _unreadable_records(catalogues, lambda file: records.is_later_name(file, names[0]))
            if later and for_check:
                raise later[0].error
            read_errors = [f"cannot read {url}: {err}" for url, err in unreadable]
            read_errors += [why for listing in catalogues for _, why in listing.invalid_records]
            newer = (copy for copy in newest_first if copy.record.at > copies[0].record.at)
            read_errors += filter(None, (_why_skipped(copy, self.now()) for copy in newer))
            self.warn_if_newer_may_exist(names[0], read_errors)
        return next((copy for copy in copies if copy.is_intact), copies[0])

    def _of_this_cluster(self, copies: list[StoredSnapshot]) -> list[StoredSnapshot]:
        """If several clusters share the destinations, keep the copies of the kubeconfig's cluster."""
        stored = [copy.record for copy in copies]
        if len(set(map(clusters.key_of, stored))) < 2:
            return copies
        if own := keys_of_this_cluster(self._app, stored):
            if later := clusters.successors(stored, own):
                self.warn(
                    f"`last` skips the newer snapshots of {', '.join(map(str, later))}; "
                    "if that is this cluster with a new CA, update your kubeconfig"
                )
            copies = [copy for copy in copies if clusters.key_of(copy.record) in own]
        if len(current := clusters.current_clusters(copy.record for copy in copies)) > 1:
            self.warn(
                f"`last` is the newest snapshot of several clusters ({', '.join(map(str, current))}); "
                "to choose one, pass its --context, or a snapshot's name"
            )
        return copies

    def warn_if_newer_may_exist(self, chosen: str, read_errors: Sequence[str]) -> None:
        """Warn if `last` was chosen from a partial list. It is not refused: a restore must survive a lost disk."""
        if read_errors:
            self.warn(f"`last` is {chosen}, which may not be the newest: {'; '.join(dict.fromkeys(read_errors))}")

    def warn(self, why: str) -> None:
        """Warn about a copy or a destination that the command can do without."""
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
        failed = [*unreadable, *_unreadable_records(catalogues, lambda file: file.startswith(f"{record.name}."))]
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

    def fetch_snapshot(self, copy: StoredSnapshot, target: Path) -> None:
        """Download the snapshot's file, and note in the copy's record whether it is damaged."""
        with self._marking_damage(copy):
            self.fetch(copy.url, copy.record.data, target)

    def check_snapshot(self, copy: StoredSnapshot) -> None:
        """Like `fetch_snapshot`, but keep no file. A local copy is read in place, so that a full disk can be pruned."""
        part = copy.record.data
        with self._marking_damage(copy):
            if isinstance(self.store(copy.url), DirectoryStore):
                _compare_checksum(copy.url, part, Path(copy.url, part.file))
            else:
                with temp_directory() as directory:
                    self.fetch(copy.url, part, directory / part.file)

    @contextlib.contextmanager
    def _marking_damage(self, copy: StoredSnapshot) -> Iterator[None]:
        if copy.listed_problem:
            raise SnapshotInvalid(
                f"{copy.url}: {copy.problem}", remedy=f"use another snapshot: {suggest.orchestrator('etcd list')}"
            )
        try:
            yield
        except SnapshotInvalid:
            self.save_result(copy, damage=damage_of(copy.record))
            raise
        self.save_result(copy, damage="")

    def fetch_recovery_set(self, copy: StoredSnapshot, part: Part, target: Path) -> None:
        """Download the copy's recovery set. A damaged one is marked, so that retention keeps an older set."""
        try:
            self.fetch(copy.url, part, target)
        except SnapshotInvalid:
            self.save_result(copy, recovery_is_incomplete=True)
            raise

    def save_result(self, copy: StoredSnapshot, **result: object) -> None:
        """Note in a copy's record what a check has found. A failure is only a warning."""
        is_known = msgspec.structs.replace(copy.record, **result) == copy.record
        if is_known or self._app.settings.dry_run is not DryRun.NONE:
            return
        try:
            self.rewrite_copy(copy, **result)
        except DESTINATION_ERRORS as err:
            self.warn(f"cannot save the result in the record of {copy.record.name}: {err}")

    def fetch(self, url: str, part: Part, target: Path) -> None:
        """Download one file of a snapshot, and compare its checksum with the record's."""
        self.store(url).get(part.file, target, limit_bytes=part.size_bytes)
        _compare_checksum(url, part, target)


def _compare_checksum(url: str, part: Part, file: Path) -> None:
    with readable(file):
        actual = encryption.measure(file).sha256
    if actual != part.sha256:
        raise SnapshotInvalid(
            f"{url}: {part.file} has SHA-256 {actual[:16]}…, but its record says {part.sha256[:16]}…",
            remedy="the file was modified or damaged; use another snapshot, or another destination",
        )


def damage_of(record: Record) -> str:
    return f"{record.data.file} does not match its checksum"


def _matching_name(copies: Sequence[StoredSnapshot], name: str) -> list[StoredSnapshot]:
    exact = [copy for copy in copies if copy.record.name == name]
    return exact or [copy for copy in copies if copy.record.name.startswith(name)]


def _newest_usable(newest_first: Sequence[StoredSnapshot], now: float, *, only_good: bool) -> list[StoredSnapshot]:
    """Return the copy for `last`, if there is one. Each preference only applies if some copy meets it."""
    usable = [copy for copy in newest_first if not copy.listed_problem]
    if only_good:
        usable = [copy for copy in usable if copy.is_intact] or usable
        usable = [copy for copy in usable if copy.is_good] or usable
    # A time in the future comes from a wrong clock. A pre-restore snapshot holds the state that was discarded.
    usable = [copy for copy in usable if copy.record.at <= now] or usable
    preferred = [copy for copy in usable if copy.record.reason != "pre-restore"]
    return preferred[:1] or usable[:1]


def _why_skipped(copy: StoredSnapshot, now: float) -> str:
    if copy.problem:
        return f"{copy.url}: {copy.problem}"
    if not copy.is_good:
        return f"{copy.record.name} failed its last drill"
    return f"{copy.record.name} is dated in the future" if copy.record.at > now else ""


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


def _unreadable_records(
    catalogues: Sequence[Catalogue], is_wanted: Callable[[str], bool]
) -> tuple[DestinationFailure, ...]:
    return tuple(
        DestinationFailure(listing.url, err)
        for listing in catalogues
        for file, err in listing.unreadable_records
        if is_wanted(file)
    )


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
    file_copy: StoredSnapshot | None = None  # for a file: the copy that it is, if the record next to it lists it


@contextlib.contextmanager
def open_verified(repository: Repository, name: str, *, for_check: bool = False) -> Iterator[VerifiedSnapshot]:
    """Verify a snapshot, and yield its decrypted file, which is valid inside the context.

    `name` is a local file, a file at a destination (`cp-1:/opt/backup/etcd.db`), or a name, as in `Repository.copies`.
    """
    opened: contextlib.AbstractContextManager[VerifiedSnapshot]
    if is_file(Path(name)):
        opened = _open_local_file(repository, name)
    elif is_remote_file(name):
        url, file = split_file(name)
        opened = _open_stored_file(repository, url, file)
    elif "/" in name:
        raise BadUsage(
            f"file {name} not found on this machine",
            remedy=f"for a file on a node, write NODE:/PATH\n"
            f"to list the snapshots (add --from DEST for other destinations): {suggest.orchestrator('etcd list')}",
        )
    else:
        opened = _open_by_name(repository, name, for_check=for_check)
    with opened as verified:
        yield verified


def reopen(repository: Repository, verified: VerifiedSnapshot) -> contextlib.AbstractContextManager[VerifiedSnapshot]:
    """Open the same copy again after its context has ended. Its name alone could select another, damaged copy."""
    if verified.stored:
        return open_recorded(repository, verified.stored)
    return open_verified(repository, verified.location)


def _open_by_name(
    repository: Repository, name: str, *, for_check: bool
) -> contextlib.AbstractContextManager[VerifiedSnapshot]:
    try:
        copies = repository.copies(name, for_check=for_check).copies
    except BadUsage:  # no single record has this name, but a file from another tool may
        url = repository.find_file(name) if name else ""
        if not url:
            raise
        return _open_stored_file(repository, url, name)
    return _open_first_intact(repository, copies)


@contextlib.contextmanager
def _open_first_intact(repository: Repository, copies: Sequence[StoredSnapshot]) -> Iterator[VerifiedSnapshot]:
    """Try the copies of one snapshot, those that are known to be damaged last."""
    *preferred, last_resort = sorted(copies, key=lambda copy: not copy.is_intact)
    with contextlib.ExitStack() as stack:
        for copy in preferred:
            try:
                verified = stack.enter_context(open_recorded(repository, copy))
                break
            except DESTINATION_ERRORS as err:
                repository.warn(f"{err}; trying another copy")
        else:
            verified = stack.enter_context(open_recorded(repository, last_resort))
        yield verified


@contextlib.contextmanager
def _open_local_file(repository: Repository, name: str) -> Iterator[VerifiedSnapshot]:
    path = Path(name)
    with contextlib.ExitStack() as stack:
        # Only a file that has to be unpacked needs a directory to write to.
        directory = stack.enter_context(temp_directory()) if foreign_snapshots.is_packed(path) else path.parent
        verified = _verify_and_mark(repository, str(path.absolute().parent), path, name, directory)
        yield replace(verified, location=str(path.absolute()))


@contextlib.contextmanager
def _open_stored_file(repository: Repository, url: str, file: str) -> Iterator[VerifiedSnapshot]:
    with temp_directory() as directory:
        store = repository.store(url)
        store.get(file, directory / file, limit_bytes=foreign_snapshots.LIMIT_BYTES)
        _fetch_record(store, directory / file)
        verified = _verify_and_mark(repository, store.url, directory / file, f"{file} at {url}", directory)
        yield replace(verified, location=join_url(store.url, file))


def _fetch_record(store: Store, snapshot: Path) -> None:
    """Download the record of a downloaded snapshot, if it has one."""
    record_file = snapshot.with_name(record_name(snapshot.name))
    with contextlib.suppress(StoreError):  # files from other tools have no record
        store.get(record_file.name, record_file, limit_bytes=RECORD_BYTES)


def _own_record(snapshot: Path) -> Record | None:
    """Read the record next to a snapshot file; None if the file has none of its own."""
    record = read_record(snapshot)
    # A rotated file such as `x.db.1` maps to the same record name as `x.db`, but that record does not describe it.
    is_rotated_file = record is not None and snapshot.name.startswith(f"{record.data.file}.")
    return None if is_rotated_file else record


def _verify_and_mark(repository: Repository, url: str, path: Path, where: str, directory: Path) -> VerifiedSnapshot:
    """Verify a file from the destination `url`. If a record there lists it, note in that whether it is damaged."""
    record = _own_record(path)
    # Another name is a file that somebody has unpacked. Another size shows in the listing, and may be a running copy.
    if record is None or (path.name, path.stat().st_size) != (record.data.file, record.data.size_bytes):
        return _verify_file(repository, path, record, where, directory)
    copy = StoredSnapshot(record, url, record_name(path.name))
    try:
        verified = _verify_file(repository, path, record, where, directory)
    except OrchestratorError:
        if encryption.measure(path) != record.data:  # otherwise the key is wrong, for example
            repository.save_result(copy, damage=damage_of(record))
        raise
    if record.damage and encryption.measure(path) == record.data:
        repository.save_result(copy, damage="")
    return replace(verified, file_copy=copy)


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
def open_recorded(repository: Repository, copy: StoredSnapshot) -> Iterator[VerifiedSnapshot]:
    """Like `open_verified`, for one copy."""
    with temp_directory() as directory:
        path = _fetch_plain(repository, copy, directory)
        yield VerifiedSnapshot(path, f"{copy.record.name} at {copy.url}", examine(path), copy.record, copy)


def _fetch_plain(repository: Repository, copy: StoredSnapshot, directory: Path) -> Path:
    """Download a snapshot into `directory`, decrypt and decompress it, and return the resulting file."""
    record = copy.record
    identities = repository.identities
    if record.encrypted and not identities and not copy.listed_problem:
        raise BadUsage(f"{record.name} is encrypted", remedy="pass the private key with --identity FILE")
    stored = directory / record.data.file
    plain = directory / f"{record.name}.plain.db"
    repository.fetch_snapshot(copy, stored)
    _, ending = records.split_name(record.data.file)
    compressed = ".zst" in ending
    if not record.encrypted and not compressed:
        return stored
    part = encryption.unpack(stored, plain, compressed=compressed, identities=identities, limit_bytes=record.size_bytes)
    stored.unlink()
    if part.sha256 != record.sha256:
        raise SnapshotInvalid(f"{copy.url}: {record.name} does not match its record", remedy="use another snapshot")
    return plain


# ---- temporary files --------------------------------------------------------------------------------------------


@contextlib.contextmanager
def temp_directory() -> Iterator[Path]:
    """Create a directory for decrypted copies next to the snapshots, because /tmp may be small or in memory."""
    parent = default_directory() / STAGING
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):
            parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            if not os.access(parent, os.W_OK):  # a monitoring account often has no home directory
                parent = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            with locked(parent):
                for leftover in filter(is_unused, parent.glob(f"{_TEMP_PREFIX}*")):
                    shutil.rmtree(leftover, ignore_errors=True)
                directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=_TEMP_PREFIX, dir=parent)))
                stack.enter_context(locked(directory))
        except OSError as err:
            raise StoreError(
                f"cannot create a temporary directory in {parent}: {err.strerror}",
                remedy="free up space there, or set XDG_STATE_HOME to a directory that you can write to",
            ) from err
        yield directory
