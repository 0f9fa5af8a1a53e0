"""Export into one archive, and keep it at backup destinations.

Next to each archive goes its record: a small JSON file that describes it, for `resources list` and retention.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from secrets import token_hex

from orchestrator import __version__
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.stores import Store
from orchestrator.commands.resources.export.command import Exported, ExportOptions, SecretValues, export, selection_of
from orchestrator.commands.resources.repository import ExportRecord, cluster_id, open_store, prune
from orchestrator.errors import BadUsage, OrchestratorError
from orchestrator.maintenance.backups.repository import DESTINATION_ERRORS, Repository, temp_directory
from orchestrator.maintenance.backups.store import encryption, retention
from orchestrator.maintenance.backups.store.destinations.url import parse_destination
from orchestrator.maintenance.backups.store.records import RECORD_SUFFIX, Part, backup_name, encode
from orchestrator.maintenance.exports.files import ARCHIVE_SUFFIX


@dataclass(slots=True)
class _Uploads:
    """What happened at the destinations."""

    successful_urls: list[str] = field(default_factory=list)
    pruned_exports: set[str] = field(default_factory=set)
    errors: list[OrchestratorError] = field(default_factory=list)


def export_to(
    app: Connection, options: ExportOptions, destinations: Sequence[str], recipients: Sequence[str], keep: str
) -> tuple[Exported, list[OrchestratorError]]:
    """Store an export at each destination, and delete old ones there. Also return the destinations' errors.

    Without `destinations`, use the default directory. With `recipients`, the whole archive is encrypted for them.
    `keep` is the retention policy; "" deletes nothing.
    """
    # If the archive is encrypted, the Secrets inside it need no encryption of their own.
    archive_protects_secrets = bool(recipients) and options.secrets is not SecretValues.OMIT
    secrets_inside_archive = SecretValues.PLAIN if archive_protects_secrets else options.secrets
    secrets_at_destination = SecretValues.ENCRYPTED if archive_protects_secrets else options.secrets
    policy = retention.parse(keep) if keep else None
    uploads = _Uploads()
    stores = _open_stores(app, destinations, uploads)

    started_at = app.clock.wall()
    cluster = app.session.choice.cluster
    # Two clusters can have the same name, and be exported at the same time.
    name = f"{backup_name(cluster, started_at)}-{token_hex(3)}"
    cluster_uid = cluster_id(app)
    with temp_directory() as directory:
        path = directory / f"{name}{ARCHIVE_SUFFIX}"
        exported = export(app, replace(options, target=path, secrets=secrets_inside_archive))
        archive_info = _encrypt_or_measure(path, recipients)
        record = ExportRecord(
            name=name,
            at=started_at,
            cluster=cluster,
            cluster_id=cluster_uid,
            complete=not exported.unread,
            objects=sum(exported.counts.values()),
            selection=selection_of(options),
            raw=options.raw,
            secrets=secrets_at_destination.value,
            data=archive_info,
            recipients=tuple(recipients),
            tool=__version__,
        )
        _upload_and_prune(stores, directory / archive_info.file, record, policy, uploads)

    result = replace(
        exported,
        target=Path(name),
        secrets=secrets_at_destination,
        destinations=tuple(uploads.successful_urls),
        deleted=tuple(sorted(uploads.pruned_exports)),
    )
    return result, uploads.errors


def _open_stores(app: Connection, destinations: Sequence[str], uploads: _Uploads) -> list[tuple[str, Store]]:
    """Return the URL of each destination, with its directory of exports. Add failures to `uploads`."""
    for url in destinations:
        if parse_destination(url).file:
            raise BadUsage(f"--to={url} is a file name for an etcd snapshot", remedy="use a directory or a bucket")
    repository = Repository(app, destinations)
    stores = []
    for url in repository.urls:
        try:
            stores.append((url, open_store(repository, url)))
        except DESTINATION_ERRORS as err:
            uploads.errors.append(err)
    return stores


def _encrypt_or_measure(archive: Path, recipients: Sequence[str]) -> Part:
    """Return the name, size and checksum of the file to upload: the archive, or an encrypted copy next to it."""
    if not recipients:
        return encryption.measure(archive)
    # No compression level: the archive is already compressed.
    return encryption.pack(archive, archive.with_name(f"{archive.name}.age"), level=None, recipients=recipients)


def _upload_and_prune(
    stores: Sequence[tuple[str, Store]],
    path: Path,
    record: ExportRecord,
    policy: retention.RetentionPolicy | None,
    uploads: _Uploads,
) -> None:
    """Try every destination, even if one fails. Old exports are only deleted where the new one has arrived."""
    for url, store in stores:
        try:
            _upload(store, path, record)
            uploads.successful_urls.append(url)
            if policy:
                deleted, errors = prune(store, record, policy, now=record.at)
                uploads.pruned_exports.update(deleted)
                uploads.errors += errors
        except DESTINATION_ERRORS as err:
            uploads.errors.append(err)


def _upload(store: Store, path: Path, record: ExportRecord) -> None:
    """Upload the record, then the archive. The record lets a failed upload be noticed and cleaned up later."""
    store.put_bytes(encode(record), record.name + RECORD_SUFFIX)
    try:
        store.put(path, record.data.file, record.data.sha256)
    except DESTINATION_ERRORS:
        with contextlib.suppress(*DESTINATION_ERRORS):
            store.remove(record.name + RECORD_SUFFIX)
        raise
