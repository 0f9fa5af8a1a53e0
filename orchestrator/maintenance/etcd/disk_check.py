"""Warn about a slow disk before an etcd member restarts."""

from __future__ import annotations

from collections.abc import Iterable

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all
from orchestrator.maintenance.etcd.hosts import parse_host
from orchestrator.maintenance.etcd.queries import ETCD_HOST
from orchestrator.maintenance.preflight import Finding, Severity

_REMEDY = "a restarting API server may time out on it: stop other disk-heavy work on the host, or give etcd its own SSD"


def slow_disk_findings(reader: ClusterReader, hosts: Iterable[str]) -> tuple[Finding, ...]:
    """Check the members on these hosts. A host without a member or its metrics has no finding."""
    outcomes = attempt_all(sorted(set(hosts)), lambda name: parse_host(name, reader.ask(name, ETCD_HOST)).slow_disk)
    return tuple(
        Finding("EtcdDisk", Severity.WARNING, outcome.item, f"etcd's disk is slow: {outcome.value}", _REMEDY)
        for outcome in outcomes
        if outcome.value
    )
