"""Explain why a PDB allows no eviction, and whether that can change. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from orchestrator.kube.model import Budget, Pod

#: How long PDBs may overlap. Operators that replace one PDB by others briefly have both.
#: Source: Rook, `pkg/operator/ceph/disruption`.
OVERLAP_S = 60.0
#: The hint for pods that their PDB protects although they are not ready. Source: policy/v1
#: `unhealthyPodEvictionPolicy`: by default, such pods may only go while enough others are healthy.
ALLOW_UNHEALTHY = "set `unhealthyPodEvictionPolicy: AlwaysAllow` to let unready pods be evicted"
#: Part of the explanation of every permanently closed PDB. A PDB that requires all its pods may only look that way, so
#: callers that know more replace this phrase, with the `reword_for_…` functions.
_NEVER = "it can never allow an eviction"
#: The hint for overlapping PDBs.
ONE_BUDGET = "change the selectors so that only one PDB matches each pod"


@dataclass(frozen=True, slots=True)
class ClosedBudget:
    """Why a PDB allows no eviction."""

    why: str  # the reason, with the numbers of the PDB
    remedy: str = ""  # what makes the PDB allow an eviction; "" if it will once its pods are ready

    @property
    def is_permanent(self) -> bool:
        """The PDB can never allow an eviction as it is."""
        return bool(self.remedy)


def why_closed(budget: Budget) -> ClosedBudget | None:
    """Explain why `budget` allows no eviction now; None if it allows one, or has no pods to protect."""
    # Source: disruption controller: only ready pods that are not terminating are healthy; pods without a
    # controller are not expected, unless `minAvailable` is an integer; `disruptionsAllowed` is 0 where nothing is
    # expected, and while the numbers cannot be computed (condition `DisruptionAllowed`, reason `SyncFailed`).
    if budget.failed:
        return _sync_failure(budget)
    if not budget.observed:
        return ClosedBudget("the disruption controller has not processed it yet")
    if budget.allowed > 0 or (budget.expected == 0 and budget.healthy == 0):
        return None
    return _explain_numbers(budget)


def _sync_failure(budget: Budget) -> ClosedBudget:
    why = f"its status cannot be computed, so {_NEVER}: {budget.failed}"
    return ClosedBudget(why, "limit its selector to pods of scalable workloads, such as Deployments; exclude Jobs")


def _numbers(budget: Budget) -> str:
    return f"{budget.healthy} of {budget.expected} pods healthy, {budget.needed} required"


def _explain_numbers(budget: Budget) -> ClosedBudget:
    """Explain the numbers of a PDB that allows no eviction."""
    numbers = _numbers(budget)
    if budget.expected == 0:
        return ClosedBudget(f"its pods have no controller, so {_NEVER}", "set its `minAvailable` to an integer")
    if budget.needed >= budget.expected:
        remedy = "relax the PDB to allow one unavailable pod"
        if opens_with_more_pods(budget):
            remedy = f"add a replica, or {remedy}"
        return ClosedBudget(f"{_NEVER} ({numbers})", remedy)
    if budget.healthy <= budget.needed:
        return ClosedBudget(numbers)
    return ClosedBudget(f"{numbers}, but it still counts recent evictions")


def opens_with_more_pods(budget: Budget) -> bool:
    """Return whether creating missing pods can open a PDB that needs all of its expected pods."""
    # Source: disruption controller: only an integer `minAvailable` expects just the pods that exist. The other rules
    # expect the workload's replicas, which already include the missing pods.
    has_integer_min_available = budget.rule.startswith("minAvailable") and not budget.rule.endswith("%")
    return has_integer_min_available and not budget.failed


def reword_for_missing_pods(why: str) -> str:
    """Correct the explanation of a PDB whose workload lacks pods: it allows an eviction once they exist."""
    return _replace_never(why, "pods are missing")


def reword_for_opening_on_demand(why: str) -> str:
    """Correct the explanation of a PDB that is closed on purpose, until an operator or a Job is done."""
    return _replace_never(why, "its operator or Job has not released it yet")


def _replace_never(why: str, cause: str) -> str:
    """Turn `it can never allow an eviction (1 of 1 pods healthy, …)` into `CAUSE (1 of 1 pods healthy, …)`.

    Without the numbers in parentheses, the message is about a misconfigured PDB, and stays as it is.
    """
    return why.replace(f"{_NEVER} (", f"{cause} (")


def describe_wait(budget: Budget) -> str:
    """Explain why a pod waits for `budget`."""
    blocker = why_closed(budget)
    state = f"allows {budget.allowed} at a time" if budget.allowed else "blocks eviction"
    return f"PDB {budget.key} ({budget.rule}) {state}: {blocker.why if blocker else _numbers(budget)}"


def misconfigured_pdb_blocker(pod: Pod, budgets: Iterable[Budget], now: float) -> ClosedBudget | None:
    """Explain why `pod` cannot be evicted if its PDBs overlap, or their status cannot be computed; otherwise None."""
    # Source: `pkg/registry/core/pod/storage/eviction.go`: pods that are pending, finished or terminating bypass PDBs;
    # for one that several PDBs cover it returns 500.
    if pod.phase == "Pending" or pod.finished or pod.deleting_since is not None:
        return None
    covering = [b for b in budgets if b.covers(pod)]
    if len(covering) > 1 and now - max(b.created for b in covering) > OVERLAP_S:
        names = ", ".join(b.name for b in covering)
        why = f"matched by {len(covering)} PDBs ({names}), so the API server refuses to evict it"
        return ClosedBudget(why, ONE_BUDGET)
    for budget in covering:
        protects_pod = pod.ready or not budget.always_allow_unhealthy
        if budget.failed and protects_pod:
            sync_failure = _sync_failure(budget)
            return ClosedBudget(
                f"blocked by PDB {budget.name}: {sync_failure.why}", f"PDB {budget.key}: {sync_failure.remedy}"
            )
    return None
