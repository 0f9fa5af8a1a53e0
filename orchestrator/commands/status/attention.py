"""Group the findings in the ATTENTION section of `status` by kind. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum

from orchestrator.commands.status.overview import EtcdHealth, Overview, StatusReport
from orchestrator.kube.versions import Skew
from orchestrator.text import names

#: The number of names in the summary before the rest is only counted.
NAMES = 2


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
        FindingKind.NODE_NOT_READY: tuple(n.node.name for n in overview.nodes if not n.node.ready),
        FindingKind.NODE_CORDONED: tuple(n.node.name for n in overview.nodes if n.cordon),
        FindingKind.NODE_TAKES_NO_PODS: tuple(n.node.name for n in overview.nodes if n.blocking_taints),
        FindingKind.KUBELET_NOT_SUPPORTED: tuple(n.node.name for n in overview.nodes if n.skew in unsupported),
        FindingKind.ETCD_NOT_HEALTHY: (overview.etcd.health.value,) if unhealthy else (),
        FindingKind.BUDGET_ALLOWS_NO_EVICTION: tuple(
            s.budget.key for s in overview.blocking_budgets if not s.on_demand
        ),
        FindingKind.BUDGETS_OVERLAP: tuple(f"{o.namespace}/{'+'.join(o.budgets)}" for o in overview.overlapping),
        FindingKind.PODS_MISSING: tuple(
            f"{m.application.identity.namespace}/{m.application.identity.name}" for m in overview.missing
        ),
        FindingKind.POD_NOT_READY: tuple(p.key for p in overview.unready),
        FindingKind.POD_LEFT_BEHIND: tuple(p.key for p in overview.left_behind),
        FindingKind.NODE_LEFT_EXCLUDED: tuple(n.node.name for n in overview.nodes if n.left_excluded),
        FindingKind.HEALTH_CHECK_FAILING: tuple(each.check.name for each in overview.checks if each.failure),
        FindingKind.API_SERVER_DETACHED: tuple(dict.fromkeys((*overview.etcd.strays, *overview.detached))),
        FindingKind.ADDONS_OUTDATED: tuple(overview.outdated_addons.versions) if overview.outdated_addons else (),
        FindingKind.CLUSTER_EMPTY: ("no workloads",) if overview.empty else (),
    }


def summary(overview: Overview) -> str:
    """Return what needs attention in one line, such as `node cordoned (node-2); pod not ready (shop/web-1)`."""
    return "; ".join(
        f"{_LABELS.get(kind, kind.replace('_', ' '))} ({names(objects, NAMES)})"
        for kind, objects in findings(overview).items()
        if objects
    )


def hint(status: StatusReport) -> str:
    """Return a line with the nodes that need a reboot, or "". A pending reboot is routine, so it is not a finding."""
    nodes = [name for name, reboot in (status.reboots or {}).items() if reboot.required]
    return f"reboot required ({names(nodes, NAMES)})" if nodes else ""
