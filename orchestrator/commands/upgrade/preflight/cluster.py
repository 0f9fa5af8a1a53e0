"""Preflight checks of the cluster: API servers, nodes, pods. Pure.

A hop is one version on the upgrade path; workers may skip it.
An ERROR blocks the upgrade unless the user accepts it; FORBIDDEN always does.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.preflight.drain_effects import (
    all_at_once_downtime,
    blocking_pdbs,
    refused_pods_finding,
)
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names as format_names

API_SERVER_HEALTH = Check("ApiServer", Severity.FORBIDDEN, "an API server is unhealthy")
SINGLE_CONTROL_PLANE = Check(
    "SingleControlPlane", Severity.NOTE, "the restart of the only API server causes API downtime"
)
NODES_READY = Check(
    "NodesReady", Severity.ERROR, "a node is not Ready; a warning if it is not upgraded", also=(Severity.WARNING,)
)
CORDONED = Check("Cordoned", Severity.NOTE, "a node stays cordoned")
NO_DISRUPTION_ALLOWED = Check("NoDisruptionAllowed", Severity.WARNING, "a PDB allows no evictions")
SINGLE_REPLICA = Check("SingleReplica", Severity.NOTE, "workloads have only one replica")

# ---- API servers and nodes ------------------------------------------------------------------------------------------


def servers(facts: UpgradeFacts) -> Iterator[Finding]:
    """Check the API server on each control plane node."""
    control_planes = facts.control_plane_hosts
    for host in control_planes:
        if problem := facts.api_problems.get(host.node, "it was not checked"):
            text = f"the API server is not healthy: {problem}"
            remedy = (
                f"run on {host.node}: `crictl ps -a --name kube-apiserver`\n"
                "and: `kubectl --kubeconfig=/etc/kubernetes/admin.conf get --raw '/readyz?verbose'`"
            )
            yield API_SERVER_HEALTH.finding(host.node, text, remedy)
    unreachable = any(node.control_plane and node.name in facts.unreachable for node in facts.nodes)
    is_only_control_plane = len(control_planes) == 1 and not unreachable
    upgrades_api = facts.restarts_api and bool(facts.hops)
    if is_only_control_plane and control_planes[0].node in facts.upgrading and upgrades_api:
        times = "" if len(facts.hops) == 1 else f", {len(facts.hops)} times"
        # Measured on hosts with two cores.
        text = f"this is the only control plane node: expect 15-45s of API downtime{times}; pods keep running"
        yield SINGLE_CONTROL_PLANE.finding(control_planes[0].node, text, "warn users of the API")


def nodes(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find nodes that are not ready, or cordoned."""
    for node in facts.nodes:
        upgraded = node.name in facts.upgrading
        if not node.ready:
            text = f"the node is not Ready ({node.ready_reason or 'no reason given'})"
            remedy = f"check `{suggest.kubectl('describe node', node.name)}`, and `journalctl -u kubelet` on the node"
            yield NODES_READY.finding(
                node.name, text, remedy, severity=Severity.ERROR if upgraded else Severity.WARNING
            )
        if node.unschedulable and upgraded:
            text = "the node is cordoned, and will stay cordoned after the upgrade"
            remedy = f"to uncordon it: {suggest.kubectl('uncordon', node.name)}"
            yield CORDONED.finding(node.name, text, remedy)


# ---- pods -----------------------------------------------------------------------------------------------------------


def pods(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find PDBs that allow no evictions, pods that a drain refuses, and workloads with one replica."""
    affected_pods = [pod for pod in facts.pods if pod.node in facts.upgrading and not pod.finished and not pod.mirror]
    if blocking := list(blocking_pdbs(facts, affected_pods)):
        text = f"PDBs that currently allow no evictions: {format_names(blocking)}"
        remedy = "add replicas or relax the PDB; otherwise the drain waits until it times out"
        if facts.at_once:
            text += "; all-at-once ignores PDBs and deletes their pods"
            remedy = "use --strategy rolling, which respects PDBs"
        yield NO_DISRUPTION_ALLOWED.finding(CLUSTER, text, remedy)
    yield from all_at_once_downtime(facts, affected_pods)
    for node, refused in sorted(facts.refused_pods.items()):
        if refused:
            yield refused_pods_finding(node, dict(sorted(refused.items())))
    single_replica = [
        f"{workload.kind} {workload.namespace}/{workload.name}"
        for workload in facts.workloads
        if workload.wanted == 1 and workload.controller is None and workload.kind in ("Deployment", "StatefulSet")
    ]
    if single_replica and facts.hops:
        listed = format_names(single_replica)
        text = f"workloads with a single replica, which may be down while it is rescheduled: {listed}"
        yield SINGLE_REPLICA.finding(CLUSTER, text, "add a replica to avoid that")
