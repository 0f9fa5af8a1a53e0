"""Recognize PDBs that allow no evictions ("closed") on purpose, until an operator reacts to the drain. Pure.

For example, CloudNativePG protects its primary with such a PDB. When the primary's node is cordoned, the operator
promotes a replica, and the old primary can then be evicted. So this PDB delays a drain, but does not block it.
"""

from __future__ import annotations

from orchestrator.kube.model import Budget, Pod
from orchestrator.kube.products import Trait, has_trait
from orchestrator.kube.workloads import replicated_application
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.rules.moved_pods import workload_key_of
from orchestrator.messages.text import names
from orchestrator.output.text import short_duration


def operator_of(lookup: Lookup, pod: Pod, budget: Budget) -> str:
    """Return the custom resource that owns the PDB or its pod, such as `Cluster pg`; "" if none does."""
    # Source: Longhorn, `controller/instance_manager_controller.go`: only the pod has an owner, not its PDB.
    return f"{budget.owner.kind} {budget.owner.name}" if budget.owner else lookup.operator(pod)


def opening_condition(lookup: Lookup, pod: Pod, budget: Budget) -> str:
    """Return the event that lets a closed PDB allow the eviction, to follow "blocks until"; "" if there is none."""
    if workload_key_of(pod).kind == "Job":
        return f"the Job finishes; it has run for {short_duration(lookup.facts.now - pod.created)}"
    if operator := operator_of(lookup, pod, budget):
        return f"the operator of {operator} allows the eviction" if _operator_can_release(lookup, pod, budget) else ""
    successors = _role_successors(lookup, pod, budget)
    return f"another pod takes over its role: {names(successors, 2)}" if successors else ""


def _operator_can_release(lookup: Lookup, pod: Pod, budget: Budget) -> bool:
    """Return whether the pod's operator can fail over to another instance, or restarts the pod by itself."""
    # Source: CloudNativePG, `docs/src/kubernetes_upgrade.md`: the operator reacts to the cordon by promoting a replica,
    # and a single instance blocks the drain.
    # Source: Rook, `design/ceph/ceph-managed-disruptionbudgets.md`: Rook deletes the OSD PDB once an OSD is down.
    has_only_shared_volumes = all(volume.shared for volume in lookup.volumes_of(pod))
    has_other_instances = budget.expected > 1 or bool(_siblings(lookup, pod))
    can_fail_over = has_other_instances or has_only_shared_volumes
    return can_fail_over or has_trait(pod, Trait.RESTARTED_BY_OPERATOR)


def _role_successors(lookup: Lookup, pod: Pod, budget: Budget) -> list[str]:
    """Return the names of the pods that could take over this pod's role."""
    # If the PDB covers this pod but not its siblings, it selects a role label, such as "primary", which can move.
    # Source: Zalando's postgres-operator, `pkg/controller/node.go`: the cordon moves the label `spilo-role`.
    return [
        sibling.name
        for sibling in _siblings(lookup, pod)
        if sibling.controller == pod.controller and sibling.ready and not budget.covers(sibling)
    ]


def _siblings(lookup: Lookup, pod: Pod) -> list[Pod]:
    return [other for other in lookup.pods_of(workload_key_of(pod)) if other.key != pod.key]


def opens_on_demand(lookup: Lookup, budget: Budget) -> bool:
    """Return whether a closed PDB is healthy, and a cordon is all that it takes to evict any of its pods.

    This is stricter than `opening_condition`, which only says what a drain would wait for.
    """
    pods = lookup.selected_pods(budget.selector, budget.namespace)
    has_valid_status = not budget.failed
    # In the PDB's status: currentHealthy has reached both expectedPods and desiredHealthy.
    is_healthy = budget.healthy >= max(budget.expected, budget.needed)
    if not (pods and has_valid_status and is_healthy):
        return False
    return all(_cordon_unblocks_pod(lookup, pod, budget, covered_count=len(pods)) for pod in pods)


def _cordon_unblocks_pod(lookup: Lookup, pod: Pod, budget: Budget, *, covered_count: int) -> bool:
    """Return whether the PDB has an `opening_condition` for this pod, and a cordon is enough to meet it."""
    if workload_key_of(pod).kind == "Job":  # a cordon does not make it finish
        return False
    # An operator that only manages a StatefulSet or Deployment knows nothing about a PDB that somebody has added.
    is_user_added_pdb = budget.owner is None
    if is_user_added_pdb and _operator_only_owns_workload(lookup, pod):
        return False
    if _may_be_sole_stateful_instance(lookup, pod, covered_count) and not has_trait(pod, Trait.RESTARTED_BY_OPERATOR):
        return False  # there is nothing to fail over to
    return bool(opening_condition(lookup, pod, budget))


def _operator_only_owns_workload(lookup: Lookup, pod: Pod) -> bool:
    has_built_in_controller = replicated_application(pod) is not None
    return has_built_in_controller and bool(lookup.operator(pod))


def _may_be_sole_stateful_instance(lookup: Lookup, pod: Pod, covered_count: int) -> bool:
    is_only_instance = covered_count == 1 and len(lookup.pods_of(workload_key_of(pod))) == 1
    # Any PVC counts, even a shared one: some callers read no PersistentVolumes, and so cannot tell the difference.
    return is_only_instance and bool(pod.claims)
