"""Prepare `node lost`, and describe the node afterwards."""

from __future__ import annotations

from dataclasses import dataclass

from orchestrator.cluster.connection import Connection
from orchestrator.commands.node.lost import plan as planner
from orchestrator.commands.node.lost.facts import applications
from orchestrator.engine.plan import Plan
from orchestrator.errors import Refused
from orchestrator.kube import rancher
from orchestrator.kube.versions import minor, parse
from orchestrator.maintenance.drain.rules.fencing import OUT_OF_SERVICE, pods_evicted_by_taint
from orchestrator.maintenance.drain.rules.placement import cordon_of
from orchestrator.maintenance.drain.rules.unmanaged import Unmanaged, unmanaged
from orchestrator.messages import suggest
from orchestrator.output.text import count

#: Source: KEP-2268: the feature gate `NodeOutOfServiceVolumeDetach` is on by default since 1.26.
_TAINT_WORKS_SINCE = (1, 26)


@dataclass(frozen=True, slots=True)
class PreparedLoss:
    """The plan, and the pods that will not be recreated."""

    plan: Plan
    unmanaged_pods: tuple[Unmanaged, ...]


def prepare(app: Connection, name: str, *, fenced: bool, timeout_s: float | None) -> PreparedLoss:
    """Read what is on the node, and build the plan."""
    _refuse_old_cluster(app, name)
    pods = pods_evicted_by_taint(app.reader.pods_on(name).pods)  # those that the out-of-service taint removes
    workloads = app.reader.workloads()  # after the pods, or a new controller would seem to be missing
    plan = planner.mark_lost(name, fenced=fenced, applications=applications(pods, workloads), timeout_s=timeout_s)
    return PreparedLoss(plan, unmanaged(pods, workloads, budgets=(), now=app.clock.wall()))


def _refuse_old_cluster(app: Connection, name: str) -> None:
    kubelet = parse(app.reader.node(name).kubelet_version)
    if kubelet is None or kubelet.major_minor >= _TAINT_WORKS_SINCE:  # no kubelet is newer than the control plane
        return
    server = parse(app.server_info().version())
    if server and server.major_minor < _TAINT_WORKS_SINCE:
        taint = suggest.kubectl("taint node", name, str(OUT_OF_SERVICE))
        remove = suggest.orchestrator("node remove", name, "--accept", "NodeUnreachable")
        raise Refused(
            f"Kubernetes {minor(server)} ignores the out-of-service taint, so the pods of {name} would not move",
            remedy=f"turn its power off, and record that: {taint}\n"
            f"then remove it; its volumes are detached 6 minutes later: {remove}",
        )


def summary(node: str, cluster: str) -> str:
    """Return the text above the confirmation."""
    return (
        f"Cluster {cluster}: mark {node} as lost\n"
        "  1. Set the out-of-service taint\n"
        "  2. Kubernetes deletes the node's pods and detaches its volumes\n"
        "  3. Wait until the workloads are ready on other nodes\n"
        "The machine must stay powered off, or it can corrupt those volumes.\n"
    )


def etcd_advice(app: Connection, node: str) -> str:
    """Return what to do about the etcd member of a lost control plane node."""
    problem = f"The etcd member {node} still counts toward quorum."
    if rancher.distribution([app.reader.node(node)]):  # k3s or RKE2
        # Source: k3s, `pkg/etcd/member_controller.go`, `onRemove`.
        return f"{problem}\nTo remove it with the node: {suggest.kubectl('delete node', node)}"
    return (
        f"{problem}\n"
        f"To remove it with the node: {suggest.orchestrator('node remove', node, '--accept', 'NodeUnreachable')}\n"
        f"To replace it, once the machine is repaired: {suggest.orchestrator('etcd replace-member', node)}"
    )


def return_advice(app: Connection, name: str) -> list[str]:
    """Return what to do if the machine came back while its pods were moving."""
    if not app.reader.node(name).ready:
        return []
    return [f"{name} is Ready again, but gets no pods until you run `{suggest.orchestrator('node found', name)}`."]


def etcd_member(app: Connection, name: str) -> str:
    """Return the name of the node's etcd member; "" if the node has none."""
    node = app.reader.node(name)
    if rancher.distribution([node]):
        return name if rancher.ETCD_ROLE in node.roles else ""
    # Source: kubeadm names a member like its node, and labels etcd's static pods `component: etcd`.
    static_pods = (pod for pod in app.reader.pods_on(name).pods if pod.mirror and pod.namespace == "kube-system")
    return name if any(pod.labels.get("component") == "etcd" for pod in static_pods) else ""


def describe(app: Connection, name: str) -> str:
    """Describe whether a returned node accepts pods, and how many run there."""
    node = app.reader.node(name)
    pods = app.reader.pods_on(name).pods
    running = count(len([pod for pod in pods if not pod.finished]), "pod")
    if (cordon := cordon_of(node)) is None:
        return f"It has {running}, and accepts new ones."
    return f"It has {running}, and is still {cordon}.\nTo allow new pods: {suggest.orchestrator('uncordon', name)}"
