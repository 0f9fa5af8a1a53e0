"""Group the findings in the ATTENTION section of `status` by kind. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum

from orchestrator.commands.status.overview import EtcdHealth, Overview, StatusReport
from orchestrator.kube.versions import Skew
from orchestrator.messages.text import names

#: The number of names in the summary before the rest is only counted.
_MAX_NAMES = 2


class FindingKind(StrEnum):
    """A kind of finding. The values are metric labels, so they never change."""

    NODE_NOT_READY = "node_not_ready"
    NODE_CORDONED = "node_cordoned"
    NODE_TAKES_NO_PODS = "node_takes_no_pods"
    KUBELET_NOT_SUPPORTED = "kubelet_not_supported"
    ETCD_NOT_HEALTHY = "etcd_not_healthy"
    BUDGET_ALLOWS_NO_EVICTION = "budget_allows_no_eviction"
    BUDGETS_OVERLAP = "budgets_overlap"
    PODS_MISSING = "pods_missing"
    POD_NOT_READY = "pod_not_ready"
    POD_LEFT_BEHIND = "pod_left_behind"
    NODE_LEFT_EXCLUDED = "node_left_excluded"
    HEALTH_CHECK_FAILING = "health_check_failing"
    API_SERVER_DETACHED = "api_server_detached"
    ADDONS_OUTDATED = "addons_outdated"
    CLUSTER_EMPTY = "cluster_empty"


#: The kinds that are not shown as their value with spaces.
_LABELS = {
    FindingKind.NODE_TAKES_NO_PODS: "node unschedulable",
    FindingKind.BUDGET_ALLOWS_NO_EVICTION: "PDB blocks evictions",
    FindingKind.BUDGETS_OVERLAP: "PDBs overlap",
    FindingKind.API_SERVER_DETACHED: "API server outside the cluster",
    FindingKind.ADDONS_OUTDATED: "add-ons outdated",
    FindingKind.NODE_LEFT_EXCLUDED: "node left out of load balancers",
}


def findings(overview: Overview) -> Mapping[FindingKind, tuple[str, ...]]:
    """Return the names of the objects that need attention, by kind. For etcd, the name is its health."""
    unhealthy = overview.etcd.health in (EtcdHealth.DEGRADED, EtcdHealth.FAILING)
    unsupported = (Skew.NEWER, Skew.TOO_OLD)
    return {
        FindingKind.NODE_NOT_READY: tuple(state.node.name for state in overview.nodes if not state.node.ready),
        FindingKind.NODE_CORDONED: tuple(state.node.name for state in overview.nodes if state.cordon),
        FindingKind.NODE_TAKES_NO_PODS: tuple(state.node.name for state in overview.nodes if state.system_taints_text),
        FindingKind.KUBELET_NOT_SUPPORTED: tuple(
            state.node.name for state in overview.nodes if state.skew in unsupported
        ),
        FindingKind.ETCD_NOT_HEALTHY: (overview.etcd.health.value,) if unhealthy else (),
        # Some Kubernetes operators relax their PDB once a node is cordoned, so it does not block a drain.
        FindingKind.BUDGET_ALLOWS_NO_EVICTION: tuple(
            pdb.budget.key for pdb in overview.blocking_budgets if not pdb.opened_by_operator
        ),
        FindingKind.BUDGETS_OVERLAP: tuple(
            f"{overlap.namespace}/{'+'.join(overlap.budgets)}" for overlap in overview.overlapping
        ),
        FindingKind.PODS_MISSING: tuple(
            f"{each.application.identity.namespace}/{each.application.identity.name}" for each in overview.missing
        ),
        FindingKind.POD_NOT_READY: tuple(pod.key for pod in overview.unready),
        # Pods that a killed run has detached from their ReplicaSets, or created as probes.
        FindingKind.POD_LEFT_BEHIND: tuple(pod.key for pod in overview.left_behind),
        FindingKind.NODE_LEFT_EXCLUDED: tuple(
            state.node.name for state in overview.nodes if state.left_out_of_balancers
        ),
        FindingKind.HEALTH_CHECK_FAILING: tuple(each.check.name for each in overview.checks if each.failure),
        # Nodes that serve a different etcd cluster, or are not an endpoint of the `kubernetes` Service.
        FindingKind.API_SERVER_DETACHED: tuple(dict.fromkeys((*overview.etcd.strays, *overview.detached_api_servers))),
        FindingKind.ADDONS_OUTDATED: tuple(overview.outdated_addons.versions) if overview.outdated_addons else (),
        FindingKind.CLUSTER_EMPTY: ("no workloads",) if overview.etcd_looks_empty else (),
    }


def summary(overview: Overview) -> str:
    """Return what needs attention in one line, such as `node cordoned (node-2); pod not ready (shop/web-1)`."""
    return "; ".join(
        f"{_LABELS.get(kind, kind.replace('_', ' '))} ({names(objects, _MAX_NAMES)})"
        for kind, objects in findings(overview).items()
        if objects
    )


def hint(status: StatusReport) -> str:
    """Return a line with the nodes that need a reboot, or "". A pending reboot is routine, so it is not a finding."""
    nodes = [name for name, reboot in (status.reboots or {}).items() if reboot.required]
    return f"reboot required ({names(nodes, _MAX_NAMES)})" if nodes else ""
