"""Find what is wrong in a restored cluster, and what of that passes by itself. Pure.

No finding asks for a restart. The restore raises the revision and marks older ones as compacted, so clients that watch
list again. For some seconds the API returns the state of the snapshot: pods without containers read Running until their
kubelets update them. So `verify` waits first, and reports what stays wrong.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from orchestrator.kube.model import Node, Pod, Workload
from orchestrator.kube.workloads import Application, Owners, applications
from orchestrator.text import names


@dataclass(frozen=True, slots=True)
class RestoreFinding:
    """Something that an operator has to check."""

    check: str
    text: str  # what is wrong, with names
    remedy: str  # what to do, or what happens by itself
    passes: bool = False  # it may pass by itself within a minute


@dataclass(frozen=True, slots=True)
class RestoredCluster:
    """A cluster after a restore."""

    nodes: tuple[Node, ...]
    pods: tuple[Pod, ...]
    workloads: tuple[Workload, ...]  # all controllers, read after the pods
    silent: frozenset[str] = frozenset()  # names of nodes whose kubelet has not renewed its lease since the restore
    still: tuple[str, ...] = ()  # components without a leader since the restore: their lease is the one in the snapshot
    dead: tuple[str, ...] = ()  # control planes that the operator declared gone for good
    nodes_lost: tuple[str, ...] = ()  # nodes that existed before the restore and do not now; `nodes_back`: the reverse
    nodes_back: tuple[str, ...] = ()
    #: PersistentVolumes that existed before and do not now; `volumes_back`: the reverse.
    volumes_lost: tuple[str, ...] = ()
    volumes_back: tuple[str, ...] = ()

    @property
    def known(self) -> frozenset[str]:
        return frozenset(node.name for node in self.nodes)


def findings(world: RestoredCluster) -> tuple[RestoreFinding, ...]:
    """Return what is wrong, nodes first."""
    return (*_nodes(world), *_volumes(world), *_pods(world))


def _nodes(world: RestoredCluster) -> Iterator[RestoreFinding]:
    if world.still:
        yield RestoreFinding(
            "NoLeader",
            f"no leader elected yet: {names(world.still)}",
            "the lease in the snapshot names the old leader; it expires by itself",
            passes=True,
        )
    for name in (n for n in world.dead if n in world.known):
        yield RestoreFinding(
            "NodeDead",
            f"{name} is in the API, but was declared gone for good",
            f"kubectl delete node {name}; before its machine joins again, run kubeadm reset there: its etcd has the "
            "old data, and the members here do not talk to it",
        )
    for node in world.nodes:
        if node.name in world.dead:
            continue
        back = node.name in world.nodes_back
        if node.name in world.silent:
            text = f"{node.name} is in the API, but its kubelet has sent no heartbeat since the restore"
            if back:
                yield RestoreFinding(
                    "NodeBack",
                    f"{text}; it was not in the API before the restore",
                    f"if its machine is gone: kubectl delete node {node.name}",
                    passes=True,
                )
            else:
                remedy = f"check its machine and its kubelet; if the machine is gone: kubectl delete node {node.name}"
                yield RestoreFinding("NodeSilent", text, remedy, passes=True)
        elif not node.ready:
            why = f" ({node.ready_reason})" if node.ready_reason else ""
            remedy = f"kubectl describe node {node.name}"
            yield RestoreFinding("NodeNotReady", f"{node.name} is not Ready{why}", remedy, passes=True)
    for name in (n for n in world.nodes_lost if n not in world.known):
        # Source: kubelet, `registerWithAPIServer`: a kubelet registers its node only when it starts.
        yield RestoreFinding(
            "NodeUnknown",
            f"{name} was in the cluster before the restore, and is not in the restored API: its pods run unmanaged",
            f"to keep it, on {name}: systemctl restart kubelet, which registers it again; else stop the kubelet there",
        )


def _volumes(world: RestoredCluster) -> Iterator[RestoreFinding]:
    if world.volumes_back:
        yield RestoreFinding(
            "VolumesBack",
            f"deleted PersistentVolumes came back: {names(world.volumes_back)}",
            "their disks did not: check that each disk exists before a pod uses it",
        )
    if world.volumes_lost:
        yield RestoreFinding(
            "VolumesLost",
            f"PersistentVolumes created since the snapshot are gone: {names(world.volumes_lost)}",
            "their disks still exist: import them, or delete them at the storage provider",
        )


def _pods(world: RestoredCluster) -> Iterator[RestoreFinding]:
    live, known = [p for p in world.pods if not p.finished], world.known
    strays = [p for p in live if p.node and p.node not in known]
    if strays:
        # Source: kube-controller-manager, `podgc`, gcOrphaned: after 40 s they are deleted.
        yield RestoreFinding(
            "PodsOfUnknownNodes",
            f"pods are bound to nodes that are not in the API: {names([p.key for p in strays])}",
            "the controller manager deletes them within two minutes; their controllers create new ones",
        )
    quiet = world.silent.union(world.dead)
    owners = Owners(world.workloads)
    short = [a for a in applications(live, world.workloads, owners) if a.wanted is not None and a.ready < a.wanted]
    if short:
        yield RestoreFinding(
            "NotBack",
            f"fewer ready pods than wanted: {names([_number(a, quiet) for a in short])}",
            "that may have been so before the restore; kubectl get pods -A shows why",
            passes=any(a.ready + _on(a, quiet) < (a.wanted or 0) for a in short),
        )
    named = {a.identity for a in short}
    # A Job's pods are not ready once they are done.
    rest = [
        p
        for p in live
        if not p.ready
        and not p.mirror
        and p not in strays
        and owners.identity(p) not in named
        and owners.identity(p).kind != "Job"
    ]
    if rest:
        yield RestoreFinding(
            "PodsNotReady",
            f"pods are not ready: {names([f'{p.key} ({p.waiting_why})' if p.waiting_why else p.key for p in rest])}",
            "kubectl describe pod shows why; their kubelets restart them",
            passes=any(p.node not in quiet for p in rest),
        )


def _on(application: Application, quiet: frozenset[str]) -> int:
    """Count the application's pods on silent nodes."""
    return sum(count for node, count in application.nodes if node in quiet)


def _number(application: Application, quiet: frozenset[str]) -> str:
    identity = application.identity
    unheard = f", {count} on silent nodes" if (count := _on(application, quiet)) else ""
    where = f"{identity.kind} {identity.namespace}/{identity.name}"
    return f"{where} ({application.ready} of {application.wanted}{unheard})"


def renewed_leases(first: Mapping[str, float | None], now: Mapping[str, float | None]) -> frozenset[str]:
    """Return the names whose lease has changed between two readings, whatever clock wrote it."""
    return frozenset(name for name, at in now.items() if at is not None and at != first.get(name, at))
