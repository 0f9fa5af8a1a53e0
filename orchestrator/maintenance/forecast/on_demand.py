"""Recognize PDBs that allow no evictions ("closed") on purpose, until an operator reacts to the drain. Pure."""

from __future__ import annotations

from orchestrator.kube.model import Budget, Pod
from orchestrator.kube.products import Trait, has_trait
from orchestrator.kube.workloads import replicated_application
from orchestrator.maintenance.drain_rules.moved_pods import workload_key_of
from orchestrator.maintenance.forecast.lookup import Lookup
from orchestrator.output.text import short_duration
from orchestrator.text import names


def operator_of(lookup: Lookup, pod: Pod, budget: Budget) -> str:
    """Return the object by which an operator manages the PDB or its pod, as `Kind name`; "" if none does."""
    # Source: Longhorn, `controller/instance_manager_controller.go`: only the pod has an owner, not its PDB.
    return f"{budget.owner.kind} {budget.owner.name}" if budget.owner else lookup.operator(pod)


def opening_condition(lookup: Lookup, pod: Pod, budget: Budget) -> str:
    """Return the event that lets a closed PDB allow the eviction, to follow "blocks until"; "" if there is none."""
    identity = workload_key_of(pod)
    others = [other for other in lookup.pods_of(identity) if other.key != pod.key]
    if identity.kind == "Job":
        return f"the Job finishes; it has run for {short_duration(lookup.facts.now - pod.created)}"
    # Source: CloudNativePG, `docs/src/kubernetes_upgrade.md`: the operator reacts to the cordon by promoting a replica,
    # and a single instance blocks the drain.
    # Source: Rook, `design/ceph/ceph-managed-disruptionbudgets.md`: Rook deletes the OSD PDB once an OSD is down.
    if operator := operator_of(lookup, pod, budget):
        has_own_disk = not all(volume.shared for volume in lookup.volumes_of(pod))
        is_only_instance = budget.expected <= 1 and not others
        cannot_fail_over = is_only_instance and has_own_disk
        if cannot_fail_over and not has_trait(pod, Trait.RESTARTED_BY_OPERATOR):
            return ""
        return f"the operator of {operator} allows the eviction"
    # If the PDB covers this pod but not its siblings, it selects a role label, such as "primary", which can move.
    # Source: Zalando's postgres-operator, `pkg/controller/node.go`: the cordon moves the label `spilo-role`.
    uncovered_siblings = [p.name for p in others if p.controller == pod.controller and p.ready and not budget.covers(p)]
    return f"another pod takes over its role: {names(uncovered_siblings, 2)}" if uncovered_siblings else ""


def opens_on_demand(lookup: Lookup, budget: Budget) -> bool:
    """Return whether a closed PDB is healthy, and a cordon is all that it takes to evict any of its pods.

    This is stricter than `opening_condition`, which only says what a drain would wait for.
    """
    pods = lookup.selected_pods(budget.selector, budget.namespace)
    is_healthy = not budget.failed and budget.healthy >= max(budget.expected, budget.needed)
    if not pods or not is_healthy:
        return False
    return all(_cordon_unblocks_pod(lookup, pod, budget, covered_count=len(pods)) for pod in pods)


def _cordon_unblocks_pod(lookup: Lookup, pod: Pod, budget: Budget, *, covered_count: int) -> bool:
    # An operator that only manages a StatefulSet or Deployment knows nothing about a PDB that somebody has added.
    if budget.owner is None and replicated_application(pod) and lookup.operator(pod):
        return False
    identity = workload_key_of(pod)
    is_only_instance = covered_count == 1 and len(lookup.pods_of(identity)) == 1
    may_have_own_disk = bool(pod.claims)  # any PVC counts, because some callers do not read PersistentVolumes
    if is_only_instance and may_have_own_disk and not has_trait(pod, Trait.RESTARTED_BY_OPERATOR):
        return False
    return identity.kind != "Job" and bool(opening_condition(lookup, pod, budget))
