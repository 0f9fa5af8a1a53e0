"""Read the health of a whole cluster.

A run reads it before its first change, and again later to find out what the change has broken.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.kube.model import Pod
from orchestrator.maintenance.custom_checks.model import CheckResult
from orchestrator.maintenance.verification.facts import ClusterHealth, HealthTracker


def read_health(
    reader: ClusterReader,
    find_restarting: Callable[[Sequence[Pod]], Collection[str]],
    tracker: HealthTracker | None = None,
    *,
    skipped_nodes: Collection[str] = (),
) -> ClusterHealth:
    """Read all nodes, pods and workloads. `find_restarting` returns the UIDs of the pods that are in a crash loop.

    To recompute only the namespaces that have changed, pass the same `tracker` each time. The pods on
    `skipped_nodes` do not count: those nodes are down, so their status may be out of date.
    """
    current = reader.as_of_now()
    tracker = tracker or HealthTracker()
    pods = current.pods()
    if skipped_nodes:
        pods = tuple(pod for pod in pods if pod.node not in skipped_nodes)
    return tracker.health(current.nodes(), pods, current.workloads(), find_restarting(pods))


def check_problems(results: Iterable[CheckResult]) -> dict[str, str]:
    """Return `ClusterHealth.checks`: each problem that the user's health checks report, keyed by `CHECK: SUBJECT`."""
    problems: dict[str, str] = {}
    for result in results:
        name = result.check.name
        problems |= {f"{name}: {subject}": f"{name}: {text}" for subject, text in result.problems.items()}
    return problems
