"""Exports at backup destinations: list them, find one, open it, and delete old ones.

They are in the subdirectory `exports`, which the snapshot commands ignore: `NAME.tar.zst`, with `.age` if it is
encrypted, and the record `NAME.json`.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.stores import ReadOnlyStore, Store
from orchestrator.errors import BadUsage, OrchestratorError, Refused, SnapshotInvalid, StoreError
from orchestrator.kube.objects import ApiObjects
from orchestrator.local.paths import exists
from orchestrator.maintenance.backups.repository import DESTINATION_ERRORS, Repository, temp_directory
from orchestrator.maintenance.backups.store import encryption, retention
from orchestrator.maintenance.backups.store.catalogue import MAX_PARALLEL_READS
from orchestrator.maintenance.backups.store.destinations.url import join_url
from orchestrator.maintenance.backups.store.records import FORMAT_VERSION, RECORD_SUFFIX, Part, Record, decode_as
from orchestrator.maintenance.exports.files import ARCHIVE_SUFFIX
from orchestrator.messages import suggest

#: Longer than for commands that read little, so that a nightly export survives the restart of an API server.
RETRY_TIMEOUT_S = 30.0
_DIRECTORY = "exports"
#: Partial files older than this were left by killed exports.
_LEFTOVER_S = 86400.0


class ExportRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The record of an export."""

    name: str  # the files have this name
    at: float  # when the export began, in seconds since the epoch
    cluster: str  # the cluster's name in the kubeconfig
    cluster_id: str  # the UID of the namespace kube-system
    complete: bool  # everything that was selected could be read
    objects: int
    selection: dict[str, Any]  # as in the index of the export
    raw: bool
    secrets: str  # `omit`, `encrypted` or `plain`
    data: Part  # the name, size and checksum of the archive
    recipients: tuple[str, ...] = ()  # age public keys; none if the archive is not encrypted
    shape: int = FORMAT_VERSION  # the version of the record's format
    tool: str = ""  # the version of orchestrator that wrote it

    @property
    def retention_group(self) -> str:
        """A key for the exports that retention compares: those with the same options, ignoring exclusions."""
        return json.dumps([{**self.selection, "excluded": None}, self.raw, self.secrets], sort_keys=True)


@dataclass(frozen=True, slots=True)
class StoredExport:
    """An export at one destination."""

    record: ExportRecord
    url: str  # of the directory that has it
    problem: str | None = None  # how the archive differs from the record


class ReadFailure(NamedTuple):
    """A destination or a record that could not be read."""

    url: str
    error: OrchestratorError


@dataclass(frozen=True, slots=True)
class ExportCatalogue:
    """The exports of one or more destinations."""

    exports: tuple[StoredExport, ...]
    failed: tuple[ReadFailure, ...]


def open_store(repository: Repository, url: str) -> Store:
    """Open the directory of exports at a destination."""
    repository.store(url)  # validate it first: with the subdirectory, an invalid URL can look valid
    return repository.store(join_url(url, _DIRECTORY))


def cluster_id(app: Connection) -> str:
    """Return a unique ID for this cluster. Names and certificates are not unique."""
    reader = ApiObjects(app.session, app.clock, app.sink, retry_timeout_s=app.settings.retry_timeout_s)
    if identity := reader.identity():
        return identity
    raise Refused(
        "cannot identify the cluster: it has no kube-system namespace", remedy="export to a directory instead"
    )


# ---- list and find ----------------------------------------------------------------------------------------------


def read(repository: Repository) -> ExportCatalogue:
    """Read the records of all destinations, newest first."""
    exports: list[StoredExport] = []
    failed: list[ReadFailure] = []
    for url in repository.urls:
        try:
            catalogue = _read_store(open_store(repository, url))
            exports += catalogue.exports
            failed += catalogue.failed
        except DESTINATION_ERRORS as err:
            failed.append(ReadFailure(url, err))
    return ExportCatalogue(
        tuple(sorted(exports, key=lambda export: (-export.record.at, export.record.name))), tuple(failed)
    )


def _read_store(store: ReadOnlyStore) -> ExportCatalogue:
    sizes = {file.name: file.size_bytes for file in store.list_files()}

    def read_record(name: str) -> StoredExport | ReadFailure:
        where = f"{store.url}/{name}"
        try:
            record = decode_as(ExportRecord, store.get_bytes(name), where, "an export")
            stem = name.removesuffix(RECORD_SUFFIX)
            if record.name != stem or record.data.file not in (stem + ARCHIVE_SUFFIX, f"{stem}{ARCHIVE_SUFFIX}.age"):
                raise SnapshotInvalid(
                    f"{where} refers to files that do not belong to it", remedy="find out what wrote that file"
                )
        except (SnapshotInvalid, StoreError) as err:
            return ReadFailure(where, err)
        size_bytes = sizes.get(record.data.file)
        problem = None if size_bytes == record.data.size_bytes else f"{record.data.file} is missing or truncated"
        return StoredExport(record, store.url, problem)

    with ThreadPoolExecutor(MAX_PARALLEL_READS, "exports") as pool:
        results = list(pool.map(read_record, [name for name in sizes if name.endswith(RECORD_SUFFIX)]))
    return ExportCatalogue(
        exports=tuple(result for result in results if isinstance(result, StoredExport)),
        failed=tuple(result for result in results if isinstance(result, ReadFailure)),
    )


def _find(app: Connection, repository: Repository, name: str) -> list[StoredExport]:
    """Find an export by its name, a prefix of its name, or `last` for the newest complete one of this cluster.

    Return its copies, those that seem to be intact first.
    """
    catalogue = read(repository)
    if name == "last":
        name = _find_last(catalogue, cluster_id(app), app.clock.wall(), repository.urls).record.name
        repository.warn_if_newer_may_exist(name, [str(failure.error) for failure in catalogue.failed])
    return _find_by_name(catalogue, name, repository.urls)


def _find_by_name(catalogue: ExportCatalogue, name: str, urls: Sequence[str]) -> list[StoredExport]:
    exact = [export for export in catalogue.exports if export.record.name == name]
    matches = exact or [export for export in catalogue.exports if export.record.name.startswith(name)]
    if not matches:
        raise _not_found(f"{name} is not a local file, and no such export was found in {', '.join(urls)}", catalogue)
    names = list(dict.fromkeys(export.record.name for export in matches))
    if len(names) > 1:
        raise BadUsage(f"several exports begin with {name!r}", remedy=f"use one of: {', '.join(names[:5])}")
    return sorted(matches, key=lambda export: bool(export.problem))


def _find_last(catalogue: ExportCatalogue, cluster_uid: str, now: float, urls: Sequence[str]) -> StoredExport:
    """Return a cluster's newest intact export. Incomplete ones only count if there is no complete one."""
    of_cluster = [export for export in catalogue.exports if export.record.cluster_id == cluster_uid]
    # An export that is dated in the future was made with a wrong clock.
    intact = [export for export in of_cluster if export.record.at <= now and not export.problem]
    if not intact:
        raise _not_found(f"no export of this cluster found in {', '.join(urls)}", catalogue)
    complete = [export for export in intact if export.record.complete]
    return complete[0] if complete else intact[0]


def _not_found(message: str, catalogue: ExportCatalogue) -> BadUsage:
    read_errors = [str(failure.error) for failure in catalogue.failed]
    return BadUsage(
        "; ".join([message, *read_errors]),
        remedy=f"pass a file or directory, or list the stored exports: {suggest.orchestrator('resources list')}",
    )


@contextlib.contextmanager
def open_export(
    app: Connection, source: str, destinations: Sequence[str], identities: Sequence[Path]
) -> Iterator[Path]:
    """Yield the path of an export, which is valid inside the context.

    `source` is a local file or directory, and otherwise the name of an export at a destination, as for `_find`.
    """
    is_local = _is_local(source)
    is_encrypted_archive = source.endswith(f"{ARCHIVE_SUFFIX}.age")
    if is_local and not is_encrypted_archive:
        yield Path(source)
        return
    with temp_directory() as directory:
        archive = Path(source) if is_local else _fetch(app, source, destinations, identities, directory)
        yield _decrypt_if_needed(archive, identities, directory)


def _is_local(source: str) -> bool:
    if not source:  # never look it up: as a prefix, it would match every stored export
        return True
    return "/" in source or exists(Path(source))


def _decrypt_if_needed(archive: Path, identities: Sequence[Path], directory: Path) -> Path:
    if archive.suffix != ".age":
        return archive
    decrypted = directory / archive.stem
    encryption.unpack(archive, decrypted, compressed=False, identities=identities)
    return decrypted


def _fetch(
    app: Connection, name: str, destinations: Sequence[str], identities: Sequence[Path], directory: Path
) -> Path:
    repository = Repository(app, destinations)
    *copies, last_copy = _find(app, repository, name)
    for copy in copies:
        try:
            return _download(repository, copy, identities, directory)
        except DESTINATION_ERRORS as err:
            repository.warn(f"{err}; trying the copy at another destination")
    return _download(repository, last_copy, identities, directory)


def _download(repository: Repository, stored: StoredExport, identities: Sequence[Path], directory: Path) -> Path:
    record = stored.record
    if stored.problem:
        raise SnapshotInvalid(
            f"{stored.url}: {stored.problem}", remedy=f"use another export: {suggest.orchestrator('resources list')}"
        )
    if record.recipients and not identities:
        raise BadUsage(f"{record.name} is encrypted", remedy="pass the private key with --identity FILE")
    repository.fetch(stored.url, record.data, directory / record.data.file)
    return directory / record.data.file


# ---- retention --------------------------------------------------------------------------------------------------


def prune(
    store: Store, new: ExportRecord, policy: retention.RetentionPolicy, now: float
) -> tuple[list[str], list[OrchestratorError]]:
    """Delete partial files, and expired exports with the cluster and options of `new`.

    Return the names of the deleted exports, and the errors: a file that cannot be deleted does not stop the rest.
    An incomplete or damaged export never displaces a complete one.
    """
    errors: list[OrchestratorError] = []
    try:
        store.tidy(_LEFTOVER_S, now)
    except DESTINATION_ERRORS as err:
        errors.append(err)
    exports = [
        export
        for export in _read_store(store).exports
        if (export.record.cluster_id, export.record.retention_group) == (new.cluster_id, new.retention_group)
    ]
    good = {export.record.name for export in exports if export.record.complete and not export.problem}
    decisions = retention.evaluate([_as_snapshot(export.record) for export in exports], policy, now, good_names=good)
    expired = {result.record.name for result in decisions if not result.keep}
    deleted = []
    for record in (export.record for export in exports if export.record.name in expired):
        try:
            store.remove(record.data.file)
            store.remove(record.name + RECORD_SUFFIX)  # last, so that a partly deleted export is deleted later
            deleted.append(record.name)
        except DESTINATION_ERRORS as err:
            errors.append(err)
    return deleted, errors


def _as_snapshot(record: ExportRecord) -> Record:
    """Wrap an export in the record of an etcd snapshot, which retention expects. The other fields are placeholders."""
    return Record(
        name=record.name,
        at=record.at,
        data=record.data,
        reason="manual",
        cluster="",
        cluster_id="",
        ca_sha256="",
        node="",
        etcd="",
        kubernetes="",
        revision=0,
        keys=0,
        size_bytes=0,
        sha256="",
        members=(),
    )
