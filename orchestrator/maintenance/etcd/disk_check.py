"""Warn about a slow disk before an etcd member restarts."""

from __future__ import annotations

from collections.abc import Iterable

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all
from orchestrator.maintenance.etcd.hosts import parse_host
from orchestrator.maintenance.etcd.queries import ETCD_HOST
from orchestrator.maintenance.preflight import Check, Finding, Severity

ETCD_DISK = Check(
    "EtcdDisk",
    Severity.WARNING,
    "since etcd started, over 1% of its WAL fsyncs took more than 16 ms, or of its commits more than 32 ms: the first "
    "histogram bounds above etcd's recommended 10 and 25 ms. It needs 5,000 samples",
)
_REMEDY = "a restarting API server may time out on it: stop other disk-heavy work on the host, or give etcd its own SSD"


def slow_disk_findings(reader: ClusterReader, hosts: Iterable[str]) -> tuple[Finding, ...]:
    """Check the members on these hosts. A host without a member or its metrics has no finding."""
    outcomes = attempt_all(sorted(set(hosts)), lambda name: parse_host(name, reader.ask(name, ETCD_HOST)).slow_disk)
    return tuple(
        ETCD_DISK.finding(outcome.item, f"etcd's disk is slow: {outcome.value}", _REMEDY)
        for outcome in outcomes
        if outcome.value
    )
