"""Read what a drain needs to know about the workloads of `--interrupt`.

With `--interrupt`, the user accepts a workload's downtime: the drain deletes its pods, which bypasses their PDB.
It counts their Ready pods first, so that a later step can wait until as many are back.
"""

from __future__ import annotations

from collections.abc import Iterable

from orchestrator.kube.causes import pods_in
from orchestrator.kube.model import Budget, Pod
from orchestrator.kube.protocols import KubeReader
from orchestrator.maintenance.drain.rules.interrupts import FLAG, shared_budget, workload_name


def pods_of_workload(reader: KubeReader, workload: str) -> list[Pod]:
    """List the pods of `NAMESPACE/NAME` that are not terminating."""
    pods = pods_in(reader, workload.partition("/")[0])
    return [pod for pod in pods if workload_name(pod) == workload and pod.deleting_since is None]


def ready_pods(reader: KubeReader, workloads: Iterable[str]) -> dict[str, int]:
    """Count the Ready pods of each workload."""
    return {name: sum(pod.ready for pod in pods_of_workload(reader, name)) for name in workloads}


def refusals(reader: KubeReader, pods: Iterable[Pod], budgets: Iterable[Budget]) -> dict[str, list[str]]:
    """Return pod key -> reasons, for those of the pods to interrupt that must not be deleted."""
    found = {}
    for pod in pods:
        if budget := shared_budget(pod, budgets, pods_in(reader, pod.namespace)):
            found[pod.key] = [f"{FLAG} would bypass PDB {budget.name}, which also protects other workloads"]
    return found
