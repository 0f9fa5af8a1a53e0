"""`--interrupt`: workloads whose pods a drain deletes although their PDB allows no eviction. Pure.

A database with one replica and `minAvailable: 1` would block a drain forever. With `--interrupt shop/db`, the user
accepts its downtime. Its pods go after the ordinary ones, but before the storage pods that serve their volumes.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable

from orchestrator.errors import BadUsage
from orchestrator.kube.model import Budget, Pod
from orchestrator.kube.products import Trait, has_trait
from orchestrator.maintenance.drain.rules.moved_pods import workload_key_of

FLAG = "--interrupt"


def workload_name(pod: Pod) -> str:
    """Return `NAMESPACE/NAME` of the pod's workload, as the forecast shows it."""
    identity = workload_key_of(pod)
    return f"{identity.namespace}/{identity.name}"


def parse_workloads(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the values of the flag. Raise BadUsage for an invalid one."""
    names = tuple(texts)
    for name in names:
        if not re.fullmatch(r"[^/\s]+/[^/\s]+", name):
            raise BadUsage(f'invalid {FLAG} "{name}"', remedy="pass a workload as NAMESPACE/NAME, such as shop/db")
    return names


def is_interrupted(pod: Pod, workloads: Collection[str]) -> bool:
    """Return whether the flag applies to the pod. A pod without a controller would never come back."""
    return bool(workloads) and pod.controller is not None and workload_name(pod) in workloads


def serves_volumes(pod: Pod) -> bool:
    """Return whether other pods need this one for their volumes."""
    return has_trait(pod, Trait.SERVES_VOLUMES)


def shared_budget(pod: Pod, budgets: Iterable[Budget], pods: Collection[Pod]) -> Budget | None:
    """Return a PDB of the pod that also protects other workloads, which a deletion would bypass."""
    own_budgets = [budget for budget in budgets if budget.covers(pod)]
    for budget in own_budgets:
        covered = (other for other in pods if budget.covers(other) and not other.finished)
        if any(workload_key_of(other) != workload_key_of(pod) for other in covered):
            return budget
    return None
