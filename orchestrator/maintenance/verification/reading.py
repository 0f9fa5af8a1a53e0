"""Read the health of a whole cluster."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.kube.model import Pod
from orchestrator.maintenance.custom_checks.model import CheckResult
from orchestrator.maintenance.verification.facts import ClusterHealth, cluster_health


def read_health(reader: ClusterReader, find_restarting: Callable[[Sequence[Pod]], Collection[str]]) -> ClusterHealth:
    """Read all nodes, pods and workloads. `find_restarting` returns the UIDs of the pods that are in a crash loop."""
    pods = reader.pods()
    return cluster_health(reader.nodes(), pods, reader.workloads(), find_restarting(pods))


def check_problems(results: Iterable[CheckResult]) -> dict[str, str]:
    """Return `CHECK: SUBJECT` -> the problem, for what the user's checks report."""
    problems: dict[str, str] = {}
    for result in results:
        name = result.check.name
        problems |= {f"{name}: {subject}": f"{name}: {text}" for subject, text in result.problems.items()}
    return problems
