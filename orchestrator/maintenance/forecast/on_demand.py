"""Recognize PDBs that allow no evictions ("closed") on purpose, until an operator reacts to the drain. Pure."""

from __future__ import annotations

from orchestrator.kube.model import Budget, Pod
from orchestrator.kube.products import Trait, has_trait
from orchestrator.kube.workloads import replicated_application
from orchestrator.maintenance.drain_rules.moved_pods import workload_key_of
from orchestrator.maintenance.forecast.lookup import Lookup
from orchestrator.output.text import ago
from orchestrator.text import names


def operator_of(lookup: Lookup, pod: Pod, budget: Budget) -> str:
    """Return the object by which an operator manages the PDB or its pod, as `Kind name`; "" if none does."""
    # Source: Longhorn, `controller/instance_manager_controller.go`: only the pod has an owner, not its PDB.
    return f"{budget.owner.kind} {budget.owner.name}" if budget.owner else lookup.operator(pod)


def opening_condition(lookup: Lookup, pod: Pod, budget: Budget) -> str:
    """Return until when a closed PDB blocks the pod's eviction; "" if a drain gives it no reason to open."""
    identity = workload_key_of(pod)
    others = [other for other in lookup.pods_of(identity) if other.key != pod.key]
    if identity.kind == "Job":
        return f"the Job finishes; it has run for {ago(lookup.facts.now - pod.created)}"
    # Source: CloudNativePG, `docs/src/kubernetes_upgrade.md`: the cordon makes a replica the primary, and a single
    # instance blocks the drain. Rook, `design/ceph/ceph-managed-disruptionbudgets.md`: the PDB of a node's disks
    # is deleted when the first is down.
    if operator := operator_of(lookup, pod, budget):
        has_own_disk = not all(volume.shared for volume in lookup.volumes_of(pod))
        is_only_instance = budget.expected <= 1 and not others
        if is_only_instance and has_own_disk and not has_trait(pod, Trait.RESTARTED_BY_OPERATOR):
            return ""
        return f"the operator of {operator} allows the eviction"
    # Pods of one template differ only in labels that somebody sets while they run, such as that of the primary.
    # Source: Zalando's postgres-operator, `pkg/controller/node.go`: the cordon moves the label `spilo-role`.
    uncovered_siblings = [p.name for p in others if p.controller == pod.controller and p.ready and not budget.covers(p)]
    return f"another pod takes over its role: {names(uncovered_siblings, 2)}" if uncovered_siblings else ""


def opens_on_demand(lookup: Lookup, budget: Budget) -> bool:
    """Return whether a closed PDB is healthy, and only waits for a cordon. This needs no PersistentVolumes."""
    pods = lookup.selected(budget.selector, budget.namespace)
    if budget.failed or not pods or budget.healthy < max(budget.expected, budget.needed):
        return False

    def opens(pod: Pod) -> bool:
        identity = workload_key_of(pod)
        # An operator that only manages a StatefulSet or Deployment knows nothing about a PDB that somebody has added.
        if budget.owner is None and replicated_application(pod) and lookup.operator(pod):
            return False
        may_be_only_instance = pod.claims and len(pods) == 1 and len(lookup.pods_of(identity)) == 1
        if may_be_only_instance and not has_trait(pod, Trait.RESTARTED_BY_OPERATOR):
            return False
        return identity.kind != "Job" and bool(opening_condition(lookup, pod, budget))

    return all(map(opens, pods))
