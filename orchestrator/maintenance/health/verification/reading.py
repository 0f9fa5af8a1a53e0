"""Read the health of a whole cluster.

A run reads it before its first change, and again later to find out what the change has broken.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import ApiError, FactUnreadable
from orchestrator.kube.causes import MAX_CAUSES, newest_warning
from orchestrator.kube.indexes import having
from orchestrator.kube.model import Pod, Workload
from orchestrator.maintenance.health.custom.model import CheckResult
from orchestrator.maintenance.health.gates.excuses import subject_of, workload_key
from orchestrator.maintenance.health.verification.expectations import DELETED, operators_to_read, with_operators
from orchestrator.maintenance.health.verification.facts import ClusterHealth, HealthTracker, WorkloadHealth


def read_health(
    reader: ClusterReader,
    find_restarting: Callable[[Sequence[Pod]], Collection[str]],
    tracker: HealthTracker | None = None,
    *,
    baseline: ClusterHealth | None = None,
    skipped_nodes: Collection[str] = (),
) -> ClusterHealth:
    """Read all nodes, pods and workloads. `find_restarting` returns the UIDs of the pods that are in a crash loop.

    Pass the `baseline` if the result will be compared with one. To recompute only the namespaces that have changed,
    pass the same `tracker` each time. The pods on `skipped_nodes` do not count: those nodes are down, so their status
    may be out of date.
    """
    current = reader.as_of_now()
    tracker = tracker or HealthTracker()
    pods = current.pods()
    if skipped_nodes:
        pods = tuple(pod for pod in pods if pod.node not in skipped_nodes)
    nodes, workloads = current.nodes(), current.workloads()
    health = tracker.health(nodes, pods, workloads, find_restarting(pods))
    health = with_operators(health, baseline, _read_revisions(reader, operators_to_read(health, baseline)))
    return _with_missing_daemons_explained(reader, health, baseline, workloads) if baseline else health


def _read_revisions(reader: ClusterReader, api_version_by_key: Mapping[str, str]) -> dict[str, str]:
    """Return each resource's revision, which changes with its spec; `DELETED`, or "" if it cannot be read."""
    keys_by_type: dict[tuple[str, str], list[str]] = {}
    for key, api_version in api_version_by_key.items():
        keys_by_type.setdefault((api_version.rpartition("/")[0], key.partition(" ")[0]), []).append(key)
    revisions = dict.fromkeys(api_version_by_key, "")
    try:
        types = reader.recent_reads().get("resource types", reader.resource_types) if keys_by_type else ()
    except ApiError, FactUnreadable:
        return revisions
    for each in types:
        if keys := keys_by_type.get((each.group, each.kind)):
            try:
                found = {_name_of(item): _revision_of(item) for item in reader.manifests(each.path())}
            except ApiError, FactUnreadable:  # such as a missing permission, or a conversion webhook that is down
                continue
            for key in keys:
                name = subject_of(key) if each.namespaced else key.rpartition("/")[2]
                revisions[key] = found.get(name, DELETED)
    return revisions


def _name_of(manifest: Mapping[str, Any]) -> str:
    metadata = manifest["metadata"]
    return f"{metadata.get('namespace', '')}/{metadata['name']}".removeprefix("/")


def _revision_of(manifest: Mapping[str, Any]) -> str:
    # Source: "Extend the Kubernetes API with CustomResourceDefinitions": with the status subresource, the generation
    # grows with all changes except those to the metadata and the status.
    metadata = manifest["metadata"]
    return DELETED if metadata.get("deletionTimestamp") else f"{metadata['uid']} {metadata.get('generation', 0)}"


def _with_missing_daemons_explained(
    reader: ClusterReader, health: ClusterHealth, baseline: ClusterHealth, workloads: Iterable[Workload]
) -> ClusterHealth:
    """Quote why DaemonSets have lost pods. Only their events say that admission has rejected one."""
    explained: dict[str, WorkloadHealth] = {}
    for daemon_set in having(workloads, _is_short_daemon_set):
        key = workload_key(daemon_set)
        previous, current = baseline.workloads.get(key), health.workloads[key]
        if previous and len(current.nodes) < len(previous.nodes) and not current.why and len(explained) < MAX_CAUSES:
            explained[key] = replace(current, why=newest_warning(reader, daemon_set.namespace, daemon_set.uid))
    return replace(health, workloads=health.workloads | explained)


def _is_short_daemon_set(workload: Workload) -> bool:
    return workload.kind == "DaemonSet" and workload.ready < (workload.wanted or 0)


def check_problems(results: Iterable[CheckResult]) -> dict[str, str]:
    """Return `ClusterHealth.checks`: each problem that the user's health checks report, keyed by `CHECK: SUBJECT`."""
    problems: dict[str, str] = {}
    for result in results:
        name = result.check.name
        problems |= {f"{name}: {subject}": f"{name}: {text}" for subject, text in result.problems.items()}
    return problems
