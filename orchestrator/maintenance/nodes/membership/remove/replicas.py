"""Before `node remove`, check whether Longhorn and Ceph can rebuild all replicas on the remaining nodes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import partial

import msgspec

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import ApiForbidden, ApiNotFound
from orchestrator.formats.decoding import convert
from orchestrator.kube import longhorn
from orchestrator.maintenance.health.custom.model import MAX_PROBLEMS, HealthCheck
from orchestrator.maintenance.health.custom.objects import kind_and_name
from orchestrator.maintenance.health.custom.storage import CEPH, LONGHORN
from orchestrator.maintenance.nodes.membership.remove import ceph
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names

TOO_FEW_NODES = Check(
    "TooFewStorageNodes",
    Severity.ERROR,
    "Longhorn or Ceph cannot rebuild all replicas on the remaining nodes; forbidden if that happens before the last "
    "node is removed, because the run would get stuck",
    also=(Severity.FORBIDDEN,),
)
#: Given the removed nodes, returns the volumes or pools that would stay degraded.
_ShortfallFinder = Callable[[Collection[str]], Iterable[str]]


@dataclass(frozen=True, slots=True)
class ReplicaForecast:
    """What a removal means for storage."""

    warnings: tuple[str, ...]
    findings: tuple[Finding, ...]
    failing_checks: tuple[str, ...]  # the health checks that cannot pass after the last node


def forecast_replicas(reader: ClusterReader, checks: Iterable[HealthCheck], removed: Sequence[str]) -> ReplicaForecast:
    """Examine each storage system that has a health check in `checks`. `removed` is in the order of removal."""
    systems = {LONGHORN: ("Longhorn", _longhorn_shortfall_finder), CEPH: ("Ceph", _ceph_shortfall_finder)}
    warnings = []
    findings = []
    failing = []
    for check in checks:
        kind, _ = kind_and_name(check)
        if kind not in systems:
            continue
        system, make_finder = systems[kind]
        try:
            find_shortfalls = make_finder(reader)
        except (ApiForbidden, ApiNotFound, msgspec.ValidationError) as err:
            warnings.append(f"cannot tell whether {system} can rebuild its replicas on the remaining nodes: {err}")
            continue
        # The run waits for healthy storage between nodes, so only the last removal may leave it degraded.
        if problem := _why_degraded(system, find_shortfalls, removed[:-1]):
            text = f"{problem}, so the run could not continue with {removed[-1]}"
            remedy = "lower the replica count, remove fewer nodes, or first add a node with storage: "
            remedy += str(suggest.orchestrator("node add HOST --role worker"))
            findings.append(TOO_FEW_NODES.finding(CLUSTER, text, remedy, severity=Severity.FORBIDDEN))
        elif problem := _why_degraded(system, find_shortfalls, removed):
            remedy = "add a node with storage, or lower the replica count; if you accept this, it stays degraded"
            findings.append(TOO_FEW_NODES.finding(CLUSTER, problem, remedy))
            failing.append(check.name)
    return ReplicaForecast(tuple(warnings), tuple(findings), tuple(failing))


def _why_degraded(system: str, find_shortfalls: _ShortfallFinder, removed: Sequence[str]) -> str:
    degraded = sorted(set(find_shortfalls(removed)))
    if not degraded:
        return ""
    return f"without {names(removed)}, {system} cannot get back to full replicas of {names(degraded, MAX_PROBLEMS)}"


def _longhorn_shortfall_finder(reader: ClusterReader) -> _ShortfallFinder:
    # Longhorn keeps its own object for a node that has left the cluster.
    existing = {node.name for node in reader.nodes()}
    nodes = _list(reader, f"{longhorn.API}/nodes", longhorn.LonghornNode)
    return partial(
        longhorn.shortfalls,
        _list(reader, f"{longhorn.API}/settings", longhorn.SettingObject),
        _list(reader, f"{longhorn.API}/volumes", longhorn.LonghornVolume),
        _list(reader, f"{longhorn.API}/replicas", longhorn.ReplicaObject),
        [node for node in nodes if node.metadata.name in existing],
    )


def _ceph_shortfall_finder(reader: ClusterReader) -> _ShortfallFinder:
    owners = [owner for kind in ceph.POOL_OWNERS for owner in _list(reader, f"{ceph.API}/{kind}", ceph.PoolOwner)]
    return partial(ceph.shortfalls, owners, reader.pods())


def _list[T](reader: ClusterReader, path: str, kind: type[T]) -> list[T]:
    return [convert(manifest, kind) for manifest in reader.manifests(path)]
