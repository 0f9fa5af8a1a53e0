"""Give a verdict to a pod that its PDB keeps on the node. Pure."""

from __future__ import annotations

from dataclasses import replace

from orchestrator.kube.model import Budget, Pod, Workload
from orchestrator.maintenance.drain.forecast.facts import PodImpact
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.moves import MoveRules
from orchestrator.maintenance.drain.forecast.on_demand import opening_condition, opens_on_demand, operator_of
from orchestrator.maintenance.drain.forecast.simulations import Departure
from orchestrator.maintenance.drain.forecast.verdicts import as_blocked, as_delayed, obstacle_suffix
from orchestrator.maintenance.drain.rules.budgets import ALLOW_UNHEALTHY, opens_with_more_pods, why_closed
from orchestrator.maintenance.drain.rules.interrupts import serves_volumes, workload_name
from orchestrator.messages.text import names
from orchestrator.output.text import count

_ADD_CONTROLLER_HINT = "run these pods under a controller, or relax the PDB so that all of them can be evicted"


class PdbImpactRules:
    """Works out whether a PDB only delays an eviction, or blocks it permanently."""

    def __init__(self, lookup: Lookup, rules: MoveRules) -> None:
        self._lookup = lookup
        self._move_rules = rules
        self._cordon_unblocks_cache: dict[str, bool] = {}  # by the key of the PDB

    def impact_if_blocked_on_purpose(self, impact: PodImpact, pod: Pod, budget: Budget) -> PodImpact | None:
        """Return the impact on a pod whose PDB blocks on purpose, for a while or permanently; else None."""
        pdb = describe_pdb(budget)
        # Longhorn keeps the PDB of a node's instance manager while the node has the last replica of a volume.
        if serves_volumes(pod) and (volumes := self._lookup.facts.last_longhorn_replicas.get(pod.node)):
            why = f"{pdb} never allows the eviction: {pod.node} has the last healthy replica of {names(volumes, 3)}"
            remedy = "add a replica on another node, or change Longhorn's setting node-drain-policy"
            return as_blocked(impact, why, remedy)
        if condition := opening_condition(self._lookup, pod, budget):
            delayed = as_delayed(impact, f"{pdb} blocks until {condition}")
            return replace(delayed, is_expected=self._cordon_unblocks(budget))
        if operator := operator_of(self._lookup, pod, budget):
            why = f"{pdb} never allows the eviction, because {operator} has no other instance that could take over"
            remedy = f"run a second instance, or {_interrupt_hint(pod)}"
            return as_blocked(impact, why, remedy)
        return None

    def _cordon_unblocks(self, budget: Budget) -> bool:
        if budget.key not in self._cordon_unblocks_cache:
            self._cordon_unblocks_cache[budget.key] = opens_on_demand(self._lookup, budget)
        return self._cordon_unblocks_cache[budget.key]

    def impact_if_exhausted(self, impact: PodImpact, departure: Departure, budget: Budget) -> PodImpact:
        """Return the impact on a pod whose PDB has no pod to spare."""
        pod = departure.pod
        pdb = describe_pdb(budget)
        blockage = why_closed(budget)
        covered = self._lookup.selected_pods(budget.selector, budget.namespace)
        missing_pods = _missing_pod_count(self._lookup.workload(pod), len(covered))
        missing_pods_unblock = missing_pods > 0 and opens_with_more_pods(budget)
        may_allow_later = missing_pods_unblock or _move_unblocks_pdb(departure, budget)
        if blockage and blockage.is_permanent and not may_allow_later:
            why = f"{pdb}: {blockage.why}{obstacle_suffix(self._move_rules, departure)}"
            is_only_pod = pod.controller is not None and len(covered) == 1
            remedy = f"{blockage.remedy}; or {_interrupt_hint(pod)}" if is_only_pod else blockage.remedy
            return as_blocked(impact, why, remedy)
        if unready := [other for other in covered if not other.ready]:
            unready_names = names(
                [f"{p.name} ({p.waiting_reason})" if p.waiting_reason else p.name for p in unready], 2
            )
            remedy = "fix the unready pods" if pod.ready else f"fix the unready pods, or {ALLOW_UNHEALTHY}"
            why = f"{pdb} blocks until more pods are Ready; not Ready: {unready_names}"
            return replace(as_delayed(impact, why), remedy=remedy)
        if missing_pods:
            return as_delayed(impact, f"{pdb} blocks until its {count(missing_pods, 'missing pod')} can be created")
        # The PDB allows evictions now, but the simulation has used them up.
        if budget.allowed > 0:
            why = f"{pdb} blocks the last evictions, because evicted pods are not replaced"
            return as_blocked(impact, why, _ADD_CONTROLLER_HINT)
        return as_delayed(impact, f"{pdb} blocks until its status is up to date")


def describe_pdb(budget: Budget) -> str:
    """Return the PDB's name and rule, for messages."""
    return f"PDB {budget.name} ({budget.rule})"


def _interrupt_hint(pod: Pod) -> str:
    return f"accept its downtime with `--interrupt {workload_name(pod)}`"


def _missing_pod_count(workload: Workload | None, existing_count: int) -> int:
    """Return how many replicas the workload has yet to create."""
    wanted_count = workload.wanted if workload and not workload.job else None
    return max(0, wanted_count - existing_count) if wanted_count else 0


def _move_unblocks_pdb(departure: Departure, budget: Budget) -> bool:
    """If the replacement starts first, even a PDB that needs all pods has one to spare. Return whether that applies."""
    is_satisfied_by_all_pods = 0 < budget.needed <= budget.expected
    has_valid_status = not budget.failed
    return departure.tries_move and is_satisfied_by_all_pods and has_valid_status
