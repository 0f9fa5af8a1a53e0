"""Find the problems in a restored cluster, and which of them resolve themselves. Pure.

No finding asks for a restart. The restore raises the revision and marks older ones as compacted, so watching clients
list again. For a few seconds the API returns the snapshot's state: pods without containers show as Running until their
kubelets update them. That is why `verify` waits first, and only reports the problems that remain.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from orchestrator import suggest
from orchestrator.kube.model import Node, Pod, Workload
from orchestrator.kube.workloads import Application, Owners, applications
from orchestrator.maintenance.findings import CLUSTER, Finding, Severity
from orchestrator.text import names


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
    dead: tuple[str, ...] = ()  # control plane nodes that the operator declared permanently gone
    nodes_lost: tuple[str, ...] = ()  # nodes that the restore removed; `nodes_back`: those that it brought back
    nodes_back: tuple[str, ...] = ()
    #: PersistentVolumes that the restore removed; `volumes_back`: those that it brought back.
    volumes_lost: tuple[str, ...] = ()
    volumes_back: tuple[str, ...] = ()

    @property
    def node_names(self) -> frozenset[str]:
        return frozenset(node.name for node in self.nodes)


def findings(cluster: RestoredCluster) -> tuple[Finding, ...]:
    """Return what is wrong, nodes first."""
    return (*_nodes(cluster), *_volumes(cluster), *_pods(cluster))


def _nodes(cluster: RestoredCluster) -> Iterator[Finding]:
    if cluster.leaderless:
        yield _problem(
            "NoLeader",
            f"no leader elected yet: {names(cluster.leaderless)}",
            "the restored Lease still belongs to the old leader, and will expire",
            temporary=True,
        )
    for name in sorted(cluster.node_names.intersection(cluster.dead)):
        yield _problem(
            "NodeDead",
            f"{name} was skipped as permanently gone, but its Node object still exists",
            f"delete it with `{suggest.kubectl('delete node', name)}`. Before the machine joins again, run `kubeadm "
            "reset` on it to remove its old etcd data",
        )
    for node in cluster.nodes:
        if node.name in cluster.dead:
            continue
        was_deleted = node.name in cluster.nodes_back
        if node.name in cluster.unresponsive:
            text = f"the kubelet on {node.name} has sent no heartbeat since the restore"
            delete = f"if the machine is gone: {suggest.kubectl('delete node', node.name)}"
            if was_deleted:
                yield _problem("NodeBack", f"{text}; the node had been deleted", delete, temporary=True)
            else:
                yield _problem("NodeSilent", text, f"check the machine and its kubelet; {delete}", temporary=True)
        elif not node.ready:
            why = f" ({node.ready_reason})" if node.ready_reason else ""
            remedy = str(suggest.kubectl("describe node", node.name))
            yield _problem("NodeNotReady", f"{node.name} is not Ready{why}", remedy, temporary=True)
    for name in sorted(set(cluster.nodes_lost) - cluster.node_names):
        # Source: kubelet, `registerWithAPIServer`: a kubelet registers its node only when it starts.
        yield _problem(
            "NodeUnknown",
            f"{name} joined after the snapshot, so the API does not know it, and its pods run unmanaged",
            f"to register it again, run `systemctl restart kubelet` on {name}; otherwise stop its kubelet",
        )


def _volumes(cluster: RestoredCluster) -> Iterator[Finding]:
    if cluster.volumes_back:
        yield _problem(
            "VolumesBack",
            f"deleted PersistentVolumes came back: {names(cluster.volumes_back)}",
            "their disks may be gone: check each one before a pod uses it",
        )
    if cluster.volumes_lost:
        yield _problem(
            "VolumesLost",
            f"PersistentVolumes created since the snapshot are gone: {names(cluster.volumes_lost)}",
            "their disks still exist: import them, or delete them at the storage provider",
        )


def _pods(cluster: RestoredCluster) -> Iterator[Finding]:
    live = [pod for pod in cluster.pods if not pod.finished]
    node_names = cluster.node_names
    orphans = [pod for pod in live if pod.node and pod.node not in node_names]
    if orphans:
        # Source: kube-controller-manager, `podgc`, gcOrphaned: after 40 s they are deleted.
        yield _problem(
            "PodsOfUnknownNodes",
            f"pods are bound to nodes that do not exist: {names([pod.key for pod in orphans])}",
            "the controller manager deletes them within two minutes; their controllers create new ones",
        )
    down_nodes = cluster.unresponsive.union(cluster.dead)
    owners = Owners(cluster.workloads)
    degraded = [
        app
        for app in applications(live, cluster.workloads, owners)
        if app.wanted is not None and app.ready < app.wanted
    ]
    if degraded:
        yield _problem(
            "NotBack",
            f"workloads are missing ready pods: {names([_describe_readiness(app, down_nodes) for app in degraded])}",
            f"they may have been missing before the restore. To see why: {suggest.kubectl('get pods -A')}",
            # Waiting only helps if more pods are missing than those on nodes that are down.
            temporary=any(app.ready + _count_pods_on(app, down_nodes) < (app.wanted or 0) for app in degraded),
        )
    reported = {app.identity for app in degraded}
    # A Job's pods are not ready once they are done.
    unready = [
        pod
        for pod in live
        if not pod.ready
        and not pod.mirror
        and pod not in orphans
        and owners.identity(pod) not in reported
        and owners.identity(pod).kind != "Job"
    ]
    if unready:
        described = [f"{pod.key} ({pod.waiting_why})" if pod.waiting_why else pod.key for pod in unready]
        yield _problem(
            "PodsNotReady",
            f"pods are not ready: {names(described)}",
            "their kubelets restart them. To see why: "
            f"{suggest.kubectl('describe pod', unready[0].name, '-n', unready[0].namespace)}",
            temporary=any(pod.node not in down_nodes for pod in unready),
        )


def _count_pods_on(application: Application, down_nodes: frozenset[str]) -> int:
    """Count the application's pods on these nodes."""
    return sum(count for node, count in application.nodes if node in down_nodes)


def _describe_readiness(application: Application, down_nodes: frozenset[str]) -> str:
    identity = application.identity
    suffix = f", {count} on unresponsive nodes" if (count := _count_pods_on(application, down_nodes)) else ""
    where = f"{identity.kind} {identity.namespace}/{identity.name}"
    return f"{where} ({application.ready} of {application.wanted}{suffix})"


def renewed_leases(first: Mapping[str, float | None], now: Mapping[str, float | None]) -> frozenset[str]:
    """Return the names whose lease changed between two readings. This does not depend on any clock."""
    return frozenset(name for name, at in now.items() if at is not None and name in first and at != first[name])
