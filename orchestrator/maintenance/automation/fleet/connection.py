"""Connect to the API of one cluster among many."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from orchestrator.cluster.connection import Connection, ConnectionSettings, DryRun
from orchestrator.cluster.user_commands import Variables
from orchestrator.engine.events import NullSink
from orchestrator.kube.records import RETRY_TIMEOUT_S, RecordStore
from orchestrator.maintenance.automation.fleet.model import FleetCluster


@contextmanager
def connected(cluster: FleetCluster, retry_timeout_s: float, check_variables: Variables = ()) -> Iterator[Connection]:
    """Return a connection that only reads. It is closed afterwards, so that open files do not pile up.

    `check_variables` are environment variables for a playbook's health checks.
    """
    kubeconfig = str(cluster.kubeconfig) if cluster.kubeconfig else None
    settings = ConnectionSettings(
        kubeconfig,
        cluster.context or None,
        dry_run=DryRun.CLIENT,
        retry_timeout_s=retry_timeout_s,
        check_variables=check_variables,
    )
    connection = Connection(settings, NullSink())
    try:
        yield connection
    finally:
        if connection.connected:  # `session` connects on first use
            connection.session.close()


@contextmanager
def records_of(cluster: FleetCluster) -> Iterator[RecordStore]:
    """Open the Lease in kube-system whose annotations store the cluster's holds and the progress of rollouts."""
    with connected(cluster, RETRY_TIMEOUT_S) as connection:
        yield connection.records
