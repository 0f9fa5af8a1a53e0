"""Recognize the snapshots of the kubeconfig's cluster, without contacting it."""

from __future__ import annotations

from collections.abc import Iterable

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.inventory import runs_on
from orchestrator.maintenance.backups.store.clusters import ClusterKey, key_of
from orchestrator.maintenance.backups.store.records import Record


def records_of_this_cluster(app: Connection, records: Iterable[Record]) -> list[Record]:
    """Return the records with the kubeconfig's CA, or else those from runs against this API server."""
    candidates = list(records)
    session = app.session_without_login() if candidates else None
    if session is None:
        return []
    with_same_ca = [record for record in candidates if record.ca_sha256 == session.ca_sha256]
    if session.ca_sha256 and with_same_ca:
        return with_same_ca
    run_ids = {run.run for run in runs_on(session)}
    return [record for record in candidates if record.run in run_ids]


def keys_of_this_cluster(app: Connection, records: Iterable[Record]) -> set[ClusterKey]:
    return {key_of(record) for record in records_of_this_cluster(app, records)}
