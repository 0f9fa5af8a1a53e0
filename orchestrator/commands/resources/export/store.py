"""Export into one archive, and keep it at backup destinations."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from secrets import token_hex

from orchestrator import __version__
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.stores import Store
from orchestrator.commands.resources.export.command import Exported, ExportOptions, SecretValues, export, selection_of
from orchestrator.commands.resources.repository import ExportRecord, cluster_id, open_store, prune
from orchestrator.errors import BadUsage, OrchestratorError
from orchestrator.maintenance.backup_store import encryption, retention
from orchestrator.maintenance.backup_store.destinations.url import parse_destination
from orchestrator.maintenance.backup_store.records import RECORD, backup_name, encode
from orchestrator.maintenance.backups.repository import DESTINATION_ERRORS, Repository, temp_directory
from orchestrator.maintenance.exports.files import ARCHIVE


def export_to(
    app: Connection, options: ExportOptions, destinations: Sequence[str], recipients: Sequence[str], keep: str
) -> tuple[Exported, list[OrchestratorError]]:
    """Store an export at each destination, and delete old ones there. Also return the destinations' errors.

    Without `destinations`, use the default directory. Secret values are not encrypted individually: the whole archive
    is encrypted for `recipients`. `keep` is the retention policy; "" deletes nothing.
    """
    # Inside an encrypted archive, Secrets are written in plain text, but reported as encrypted.
    reported_secrets = options.secrets
    if recipients and reported_secrets is not SecretValues.OMIT:
        reported_secrets = SecretValues.ENCRYPTED
        options = replace(options, secrets=SecretValues.PLAIN)
    policy = retention.parse(keep) if keep else None
    for url in destinations:
        if parse_destination(url).file:
            raise BadUsage(f"--to={url} is a file name for an etcd snapshot", remedy="use a directory or a bucket")
    repository = Repository(app, destinations)
    stores = [open_store(repository, url) for url in repository.urls]
    started_at = app.clock.wall()
    cluster = app.session.choice.cluster
    # Two clusters can have the same name, and be exported at the same time.
    name = f"{backup_name(cluster, started_at)}-{token_hex(3)}"
    cluster_uid = cluster_id(app)
    with temp_directory() as directory:
        path = directory / f"{name}{ARCHIVE}"
        exported = export(app, replace(options, target=path))
        if recipients:
            # No compression level: the archive is already compressed.
            archive = encryption.pack(path, directory / f"{path.name}.age", level=None, recipients=recipients)
        else:
            archive = encryption.measure(path)
        record = ExportRecord(
            name=name,
            at=started_at,
            cluster=cluster,
            cluster_id=cluster_uid,
            complete=not exported.unread,
            objects=sum(exported.counts.values()),
            selection=selection_of(options),
            raw=options.raw,
            secrets=reported_secrets.value,
            data=archive,
            recipients=tuple(recipients),
            tool=__version__,
        )
        stored_urls: list[str] = []
        deleted: set[str] = set()
        failures: list[OrchestratorError] = []
        for url, store in zip(repository.urls, stores, strict=True):
            try:
                _upload(store, directory / archive.file, record)
                stored_urls.append(url)
                if policy:
                    deleted.update(prune(store, record, policy, started_at))
            except DESTINATION_ERRORS as err:
                failures.append(err)
    stored = replace(
        exported,
        target=Path(name),
        secrets=reported_secrets,
        destinations=tuple(stored_urls),
        deleted=tuple(sorted(deleted)),
    )
    return stored, failures


def _upload(store: Store, path: Path, record: ExportRecord) -> None:
    """Upload the record, then the archive. The record lets a failed upload be noticed and cleaned up later."""
    store.put_bytes(encode(record), record.name + RECORD)
    try:
        store.put(path, record.data.file, record.data.sha256)
    except DESTINATION_ERRORS:
        with contextlib.suppress(*DESTINATION_ERRORS):
            store.remove(record.name + RECORD)
        raise
