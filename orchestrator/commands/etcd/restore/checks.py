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
    silent: frozenset[str] = frozenset()  # names of nodes whose kubelet has not renewed its lease since the restore
    still: tuple[str, ...] = ()  # components without a leader since the restore: their lease is the snapshot's
    dead: tuple[str, ...] = ()  # control plane nodes that the operator declared permanently gone
    nodes_lost: tuple[str, ...] = ()  # nodes that the restore removed; `nodes_back`: those that it brought back
    nodes_back: tuple[str, ...] = ()
    #: PersistentVolumes that the restore removed; `volumes_back`: those that it brought back.
    volumes_lost: tuple[str, ...] = ()
    volumes_back: tuple[str, ...] = ()

    @property
    def known(self) -> frozenset[str]:
        return frozenset(node.name for node in self.nodes)


def findings(world: RestoredCluster) -> tuple[Finding, ...]:
    """Return what is wrong, nodes first."""
    return (*_nodes(world), *_volumes(world), *_pods(world))


def _nodes(world: RestoredCluster) -> Iterator[Finding]:
    if world.still:
        yield _problem(
            "NoLeader",
            f"no leader elected yet: {names(world.still)}",
            "the restored Lease still belongs to the old leader, and will expire",
            temporary=True,
        )
    for name in (n for n in world.dead if n in world.known):
        yield _problem(
            "NodeDead",
            f"{name} was skipped as permanently gone, but its Node object still exists",
            f"delete it with `{suggest.kubectl('delete node', name)}`. Before the machine joins again, run `kubeadm "
            "reset` on it to remove its old etcd data",
        )
    for node in world.nodes:
        if node.name in world.dead:
            continue
        back = node.name in world.nodes_back
        if node.name in world.silent:
            text = f"the kubelet on {node.name} has sent no heartbeat since the restore"
            delete = f"if the machine is gone: {suggest.kubectl('delete node', node.name)}"
            if back:
                yield _problem("NodeBack", f"{text}; the node had been deleted", delete, temporary=True)
            else:
                yield _problem("NodeSilent", text, f"check the machine and its kubelet; {delete}", temporary=True)
        elif not node.ready:
            why = f" ({node.ready_reason})" if node.ready_reason else ""
            remedy = str(suggest.kubectl("describe node", node.name))
            yield _problem("NodeNotReady", f"{node.name} is not Ready{why}", remedy, temporary=True)
    for name in (n for n in world.nodes_lost if n not in world.known):
        # Source: kubelet, `registerWithAPIServer`: a kubelet registers its node only when it starts.
        yield _problem(
            "NodeUnknown",
            f"{name} joined after the snapshot, so the API does not know it, and its pods run unmanaged",
            f"to register it again, run `systemctl restart kubelet` on {name}; otherwise stop its kubelet",
        )


def _volumes(world: RestoredCluster) -> Iterator[Finding]:
    if world.volumes_back:
        yield _problem(
            "VolumesBack",
            f"deleted PersistentVolumes came back: {names(world.volumes_back)}",
            "their disks may be gone: check each one before a pod uses it",
        )
    if world.volumes_lost:
        yield _problem(
            "VolumesLost",
            f"PersistentVolumes created since the snapshot are gone: {names(world.volumes_lost)}",
            "their disks still exist: import them, or delete them at the storage provider",
        )


def _pods(world: RestoredCluster) -> Iterator[Finding]:
    live, known = [p for p in world.pods if not p.finished], world.known
    strays = [p for p in live if p.node and p.node not in known]
    if strays:
        # Source: kube-controller-manager, `podgc`, gcOrphaned: after 40 s they are deleted.
        yield _problem(
            "PodsOfUnknownNodes",
            f"pods are bound to nodes that do not exist: {names([p.key for p in strays])}",
            "the controller manager deletes them within two minutes; their controllers create new ones",
        )
    quiet = world.silent.union(world.dead)
    owners = Owners(world.workloads)
    short = [a for a in applications(live, world.workloads, owners) if a.wanted is not None and a.ready < a.wanted]
    if short:
        yield _problem(
            "NotBack",
            f"workloads are missing ready pods: {names([_number(a, quiet) for a in short])}",
            f"they may have been missing before the restore. To see why: {suggest.kubectl('get pods -A')}",
            temporary=any(a.ready + _on(a, quiet) < (a.wanted or 0) for a in short),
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
        yield _problem(
            "PodsNotReady",
            f"pods are not ready: {names([f'{p.key} ({p.waiting_why})' if p.waiting_why else p.key for p in rest])}",
            "their kubelets restart them. To see why: "
            f"{suggest.kubectl('describe pod', rest[0].name, '-n', rest[0].namespace)}",
            temporary=any(p.node not in quiet for p in rest),
        )


def _on(application: Application, quiet: frozenset[str]) -> int:
    """Count the application's pods on silent nodes."""
    return sum(count for node, count in application.nodes if node in quiet)


def _number(application: Application, quiet: frozenset[str]) -> str:
    identity = application.identity
    unheard = f", {count} on unresponsive nodes" if (count := _on(application, quiet)) else ""
    where = f"{identity.kind} {identity.namespace}/{identity.name}"
    return f"{where} ({application.ready} of {application.wanted}{unheard})"


def renewed_leases(first: Mapping[str, float | None], now: Mapping[str, float | None]) -> frozenset[str]:
    """Return the names whose lease changed between two readings. This does not depend on any clock."""
    return frozenset(name for name, at in now.items() if at is not None and at != first.get(name, at))
