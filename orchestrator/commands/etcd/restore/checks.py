"""Find the problems in a restored cluster, and which of them resolve themselves. Pure.

No finding asks for a restart. The restore raises the revision and marks older ones as compacted, so watching clients
list again. For a few seconds the API returns the snapshot's state: pods without containers show as Running until their
kubelets update them. That is why `verify` waits first, and only reports the problems that remain.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from orchestrator.kube.model import Node, Pod, Workload
from orchestrator.kube.workloads import Application, Owners, applications
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names


def _problem(check: str, text: str, remedy: str, *, temporary: bool = False) -> Finding:
    return Finding(check, Severity.WARNING, CLUSTER, text, remedy, temporary=temporary)


@dataclass(frozen=True, slots=True)
class RestoredCluster:
    """A cluster after a restore."""

    nodes: tuple[Node, ...]
    pods: tuple[Pod, ...]
    workloads: tuple[Workload, ...]  # all controllers, read after the pods
    unresponsive: frozenset[str] = frozenset()  # nodes whose kubelet has not renewed its Lease since the restore
    leaderless: tuple[str, ...] = ()  # components whose Lease nobody has renewed since the restore
    skipped_nodes: tuple[str, ...] = ()  # control plane nodes that the operator declared permanently gone
    # The restore removes the Nodes and PersistentVolumes created after the snapshot, and recreates those deleted since.
    nodes_removed: tuple[str, ...] = ()
    nodes_recreated: tuple[str, ...] = ()
    volumes_removed: tuple[str, ...] = ()
    volumes_recreated: tuple[str, ...] = ()

    @property
    def node_names(self) -> frozenset[str]:
        return frozenset(node.name for node in self.nodes)


def findings(cluster: RestoredCluster) -> tuple[Finding, ...]:
    """Return what is wrong, nodes first."""
    return (*_node_findings(cluster), *_volume_findings(cluster), *_pod_findings(cluster))


def _node_findings(cluster: RestoredCluster) -> Iterator[Finding]:
    if cluster.leaderless:
        yield _problem(
            "NoLeader",
            f"no leader elected yet: {names(cluster.leaderless)}",
            "the restored Lease still belongs to the old leader, and will expire",
            temporary=True,
        )
    for name in sorted(cluster.node_names.intersection(cluster.skipped_nodes)):
        yield _problem(
            "NodeDead",
            f"{name} was skipped as permanently gone, but its Node object still exists",
            f"delete it with `{suggest.kubectl('delete node', name)}`. Before the machine joins again, run `kubeadm "
            "reset` on it to remove its old etcd data",
        )
    for node in cluster.nodes:
        if node.name in cluster.skipped_nodes:
            continue
        if node.name in cluster.unresponsive:
            text = f"the kubelet on {node.name} has sent no heartbeat since the restore"
            delete = f"if the machine is gone: {suggest.kubectl('delete node', node.name)}"
            if node.name in cluster.nodes_recreated:
                yield _problem("NodeBack", f"{text}; the node had been deleted", delete, temporary=True)
            else:
                yield _problem("NodeSilent", text, f"check the machine and its kubelet; {delete}", temporary=True)
        elif not node.ready:
            why = f" ({node.ready_reason})" if node.ready_reason else ""
            remedy = str(suggest.kubectl("describe node", node.name))
            yield _problem("NodeNotReady", f"{node.name} is not Ready{why}", remedy, temporary=True)
    for name in sorted(set(cluster.nodes_removed) - cluster.node_names):
        # Source: kubelet, `registerWithAPIServer`: a kubelet registers its node only when it starts.
        yield _problem(
            "NodeUnknown",
            f"{name} joined after the snapshot, so the API does not know it, and its pods run unmanaged",
            f"to register it again, run `systemctl restart kubelet` on {name}; otherwise stop its kubelet",
        )


def _volume_findings(cluster: RestoredCluster) -> Iterator[Finding]:
    if cluster.volumes_recreated:
        yield _problem(
            "VolumesBack",
            f"deleted PersistentVolumes came back: {names(cluster.volumes_recreated)}",
            "their disks may be gone: check each one before a pod uses it",
        )
    if cluster.volumes_removed:
        yield _problem(
            "VolumesLost",
            f"PersistentVolumes created since the snapshot are gone: {names(cluster.volumes_removed)}",
            "their disks still exist: import them, or delete them at the storage provider",
        )


def _pod_findings(cluster: RestoredCluster) -> Iterator[Finding]:
    live = [pod for pod in cluster.pods if not pod.finished]
    node_names = cluster.node_names
    orphans = [pod for pod in live if pod.node and pod.node not in node_names]
    if orphans:
        yield _orphaned_pods(orphans)

    down_nodes = cluster.unresponsive.union(cluster.skipped_nodes)
    owners = Owners(cluster.workloads)
    degraded = [app for app in applications(live, cluster.workloads, owners) if _count_missing_pods(app) > 0]
    if degraded:
        yield _degraded_workloads(degraded, down_nodes)

    reported_workloads = {app.identity for app in degraded}

    def needs_own_finding(pod: Pod) -> bool:
        workload = owners.identity(pod)
        is_reported = pod in orphans or workload in reported_workloads
        return not is_reported and workload.kind != "Job"  # a Job's pods are not ready once they are done

    unready = [pod for pod in live if not pod.ready and not pod.mirror]
    if unreported := [pod for pod in unready if needs_own_finding(pod)]:
        yield _unready_pods(unreported, down_nodes)


def _orphaned_pods(pods: Sequence[Pod]) -> Finding:
    # Source: kube-controller-manager, `podgc`, gcOrphaned: after 40 s they are deleted.
    return _problem(
        "PodsOfUnknownNodes",
        f"pods are bound to nodes that do not exist: {names([pod.key for pod in pods])}",
        "the controller manager deletes them within two minutes; their controllers create new ones",
    )


def _degraded_workloads(degraded: Sequence[Application], down_nodes: frozenset[str]) -> Finding:
    waiting_may_help = any(_count_missing_pods(app) > _count_pods_on(app, down_nodes) for app in degraded)
    return _problem(
        "NotBack",
        f"workloads are missing ready pods: {names([_describe_readiness(app, down_nodes) for app in degraded])}",
        f"they may have been missing before the restore. To see why: {suggest.kubectl('get pods -A')}",
        temporary=waiting_may_help,
    )


def _unready_pods(pods: Sequence[Pod], down_nodes: frozenset[str]) -> Finding:
    described = [
        f"{pod.key} ({pod.waiting_reason_and_message})" if pod.waiting_reason_and_message else pod.key for pod in pods
    ]
    describe_first = suggest.kubectl("describe pod", pods[0].name, "-n", pods[0].namespace)
    return _problem(
        "PodsNotReady",
        f"pods are not ready: {names(described)}",
        f"their kubelets restart them. To see why: {describe_first}",
        temporary=any(pod.node not in down_nodes for pod in pods),
    )


def _count_missing_pods(application: Application) -> int:
    return 0 if application.wanted is None else application.wanted - application.ready


def _count_pods_on(application: Application, down_nodes: frozenset[str]) -> int:
    """Count the application's pods on these nodes."""
    return sum(count for node, count in application.nodes if node in down_nodes)


def _describe_readiness(application: Application, down_nodes: frozenset[str]) -> str:
    identity = application.identity
    count = _count_pods_on(application, down_nodes)
    suffix = f", {count} on unresponsive nodes" if count else ""
    where = f"{identity.kind} {identity.namespace}/{identity.name}"
    return f"{where} ({application.ready} of {application.wanted}{suffix})"


def renewed_leases(first: Mapping[str, float | None], now: Mapping[str, float | None]) -> frozenset[str]:
    """Return the names whose lease changed between two readings. This does not depend on any clock."""
    return frozenset(name for name, at in now.items() if at is not None and name in first and at != first[name])
