"""Which evictions the PodDisruptionBudgets allow during a simulated drain. Pure."""

from __future__ import annotations

from collections import Counter

from orchestrator.kube.model import Budget, Pod


class SimulatedPdbs:
    """Adjusts the status that each PDB reported by the evictions and replacements of one simulation."""

    def __init__(self) -> None:
        self._unreplaced_by_pdb: Counter[str] = Counter()  # ready pods that have left, and have no new ones

    def count_eviction(self, budget: Budget) -> None:
        """Record that a ready pod was evicted."""
        self._unreplaced_by_pdb[budget.key] += 1

    def count_replacement(self, budget: Budget) -> None:
        """Record that the replacement of a ready pod was scheduled."""
        self._unreplaced_by_pdb[budget.key] -= 1

    def _ready_count(self, budget: Budget) -> int:
        return budget.healthy - self._unreplaced_by_pdb[budget.key]

    def is_satisfied(self, budget: Budget) -> bool:
        """Return whether the PDB has at least as many ready pods as it requires."""
        return _has_valid_status(budget) and self._ready_count(budget) >= budget.needed

    def has_spare_pod(self, budget: Budget, *, moving_count: int = 0) -> bool:
        """Return whether the PDB has more ready pods than it requires, apart from `moving_count` that will leave."""
        return _has_valid_status(budget) and self._ready_count(budget) - moving_count > budget.needed

    def evictions_per_round(self, budget: Budget) -> int:
        """Return how many ready pods may be evicted together; at least 1."""
        return self._ready_count(budget) - budget.needed if self.has_spare_pod(budget) else 1

    def allows_eviction(self, budget: Budget, pod: Pod) -> bool:
        """Return whether the API server would evict the pod now."""
        if pod.ready:
            return self.has_spare_pod(budget)
        # Source: `pkg/registry/core/pod/storage/eviction.go`: a pod that is not ready may go while enough others are.
        enough_others_are_ready = budget.needed > 0 and self.is_satisfied(budget)
        return budget.always_allow_unhealthy or enough_others_are_ready or self.has_spare_pod(budget)


def _has_valid_status(budget: Budget) -> bool:
    return budget.observed and budget.expected != 0 and not budget.failed
