"""Compute the contents of `status` from the objects of the cluster. Pure."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from orchestrator.cluster.facts.emulation import Trial
from orchestrator.cluster.facts.reboot import RebootNeed
from orchestrator.cluster.unfinished.facts import UnfinishedWork
from orchestrator.commands.status.pdb_index import PdbsByLabel, index_by_label, pdbs_selecting
from orchestrator.kube import rancher, versions
from orchestrator.kube.model import EXCLUDE_FROM_BALANCERS, Budget, Node, Pod, Taint, Workload
from orchestrator.kube.server_info import Credentials
from orchestrator.kube.versions import Skew
from orchestrator.kube.workloads import Application, Owners, applications
from orchestrator.maintenance.drain.forecast.facts import ClusterFacts
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.on_demand import opens_on_demand
from orchestrator.maintenance.drain.rules.budgets import (
    ClosedBudget,
    opens_with_more_pods,
    reword_for_missing_pods,
    why_closed,
)
from orchestrator.maintenance.drain.rules.placement import REPELLING, NodeCordon, blocking_taints, cordon_of, obstacles
from orchestrator.maintenance.health.custom.model import CheckResult
from orchestrator.maintenance.kubeadm.components.addons import OutdatedAddons


class PlacementReason(StrEnum):
    """Why a pod runs on a control plane node. The values appear in JSON, so they never change."""

    STATIC = "static: run by the kubelet itself"
    DAEMON_SET = "of a DaemonSet, tolerates the taint"
    TOLERATES = "tolerates the taint"
    NO_TAINT = "no taint keeps pods away from this node"
    NO_TOLERATION = "does not tolerate the taint: was there before it, or was bound without the scheduler"


@dataclass(frozen=True, slots=True)
class Placement:
    """Pods that run on a control plane node for the same reason."""

    why: PlacementReason
    pods: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class NodeState:
    """A node, with what `status` shows."""

    node: Node
    skew: Skew  # the version skew between kubelet and API server
    cordon: NodeCordon | None  # None if the node is schedulable
    obstacles: tuple[str, ...]  # what keeps new pods off the node; empty if it can take workloads
    pods: int  # the number of pods that have not finished
    applications: int  # the number of applications with a pod here, including DaemonSets
    why_empty: str  # why only DaemonSet pods and static pods run here; "" if others do
    placements: tuple[Placement, ...]  # why its pods run here; only for control plane nodes
    #: The taints with which Kubernetes or `cluster stop` keeps pods off this Ready node, such as for disk pressure.
    system_taints_text: str = ""

    @property
    def takes_workloads(self) -> bool:
        """Whether pods without tolerations can be scheduled on the node."""
        return not self.obstacles

    @property
    def left_out_of_balancers(self) -> bool:
        """Whether a run took the node out of load balancers, and somebody then uncordoned it with another tool."""
        return self.node.exclusion is not None and self.cordon is None and EXCLUDE_FROM_BALANCERS in self.node.labels


@dataclass(frozen=True, slots=True)
class BlockingBudget:
    """A PDB that currently allows no eviction."""

    budget: Budget
    why: str  # the reason, with the PDB's numbers
    is_permanent: bool  # as configured, the PDB can never allow an eviction
    unready: tuple[str, ...]  # the keys of its unready pods
    opened_by_operator: bool = False  # an operator opens it after a cordon, so it needs no attention


@dataclass(frozen=True, slots=True)
class MissingPods:
    """An application with fewer pods than desired."""

    application: Application
    count: int  # how many pods are missing
    why: str  # why its controller does not create them, in the API server's words, or ""


@dataclass(frozen=True, slots=True)
class Overlap:
    """PDBs that cover the same pods. The API server refuses to evict these pods."""

    namespace: str
    budgets: tuple[str, ...]  # the names of the PDBs, sorted
    pods: tuple[str, ...]  # the keys of the pods, sorted


@dataclass(frozen=True, slots=True)
class EtcdMember:
    """An etcd member. `ready` is what its kubelet, k3s or RKE2 last reported."""

    pod: str  # its static pod; "" on k3s, which embeds etcd
    node: str
    ready: bool


class EtcdHealth(StrEnum):
    """The health of etcd, as far as the API shows."""

    HEALTHY = "healthy"
    DEGRADED = "degraded"
    FAILING = "failing"
    ANSWERS = "answers"  # the API server's check passes, but no members are visible
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class EtcdOverview:
    """The state of etcd according to the API. The members themselves are only queried with `--hosts`."""

    health: EtcdHealth
    api_check_passes: bool | None  # the result of the API server's etcd check; None if unknown
    members: tuple[EtcdMember, ...]
    nodes_without_member: tuple[str, ...]  # control plane nodes without an etcd pod, if others have one
    strays: tuple[str, ...] = ()  # nodes that serve a different etcd cluster; only known with `--hosts`


@dataclass(frozen=True, slots=True)
class Overview:
    """What `status` shows about the objects in the cluster."""

    server_version: str  # the version of the API server that answered
    nodes: tuple[NodeState, ...]  # by name
    applications: tuple[Application, ...]  # the applications by namespace, kind and name
    static_pods: int  # the number of static pods
    finished_pods: int  # the number of finished pods
    blocking_budgets: tuple[BlockingBudget, ...]  # PDBs that currently allow no eviction
    overlapping: tuple[Overlap, ...]  # PDBs that cover the same pods
    unready: tuple[Pod, ...]  # running or pending pods that are not ready
    etcd: EtcdOverview
    missing: tuple[MissingPods, ...] = ()  # applications with fewer pods than desired
    left_behind: tuple[Pod, ...] = ()  # by a killed run: pods that it detached from their ReplicaSets, and probe pods
    checks: tuple[CheckResult, ...] = ()  # the user's health checks, and the built-in ones that apply
    #: Nodes whose API server is ready, but is not an endpoint of the `kubernetes` Service.
    detached_api_servers: tuple[str, ...] = ()
    outdated_addons: OutdatedAddons | None = None
    etcd_looks_empty: bool = False  # the API server that answered seems to have a new, empty etcd


@dataclass(frozen=True, slots=True)
class NewestBackup:
    """The cluster's newest good snapshot in this user's state directory."""

    name: str = ""  # the name of the snapshot; "" without one
    at: float | None = None  # when the snapshot was taken, in seconds since the epoch; None without one
    why_unreadable: str = ""  # why the directory cannot be read, or ""


@dataclass(frozen=True, slots=True)
class LockHolder:
    """The run that holds the cluster's lock, or held it until its process was killed."""

    id: str
    title: str  # "" for runs of older versions
    owner: str
    progress: str
    active: bool  # it still renews the lock


@dataclass(frozen=True, slots=True)
class StatusReport:
    """The result of `status`."""

    server: str  # the URL of the API server
    context: str  # the context of the kubeconfig; "" inside a pod
    at: float  # when the cluster was read, in seconds since the epoch
    overview: Overview
    server_expires: float | None  # when the API server's certificate expires; None if unknown
    credentials: Credentials  # the user's credentials
    backup: NewestBackup = NewestBackup()
    #: Node -> whether it needs a reboot; None without `--hosts`.
    reboots: Mapping[str, RebootNeed] | None = None
    #: Runs of this user that left a node cordoned -> the run to resume: itself, or its playbook.
    stopped_runs: Mapping[str, str] = field(default_factory=dict)
    trial: Trial | None = None  # the upgrade that is on trial
    unfinished: tuple[UnfinishedWork, ...] = ()  # in the order in which they have to be resolved
    lock_holder: LockHolder | None = None  # None if no run holds the lock, or this user may not read it
    records: Mapping[str, str] = field(default_factory=dict)  # holds and rollouts


def overview(
    nodes: Iterable[Node],
    pods: Iterable[Pod],
    budgets: Iterable[Budget],
    workloads: Iterable[Workload],
    *,
    server_version: str,
    etcd_check_passes: bool | None,
    now: float = math.inf,
) -> Overview:
    """Compute the overview. Problems that began just before `now` are ignored; without `now`, all of them count.

    The caller must have listed `workloads` after `pods`, or a new controller would seem to be missing.
    """
    all_pods = tuple(pods)
    all_workloads = tuple(workloads)
    owners = Owners(all_workloads)
    active_pods = [p for p in all_pods if not p.finished]
    sorted_nodes = sorted(nodes, key=lambda n: n.name)
    all_applications = applications(active_pods, all_workloads, owners)
    missing = _missing_pods(all_applications, now)

    all_budgets = tuple(budgets)
    pdb_index = index_by_label(all_budgets)
    unready = tuple(sorted((pod for pod in active_pods if not pod.ready), key=lambda pod: pod.key))
    pdbs_lacking_pods = _pdbs_lacking_pods(missing, active_pods, owners, pdb_index)
    blocking_budgets = _blocking_budgets(all_budgets, pdb_index, unready, pdbs_lacking_pods)

    return Overview(
        server_version=server_version,
        nodes=_node_states(sorted_nodes, active_pods, owners, server_version, now),
        applications=all_applications,
        static_pods=sum(p.mirror for p in active_pods),
        finished_pods=len(all_pods) - len(active_pods),
        blocking_budgets=_mark_opened_by_operator(blocking_budgets, all_pods, all_workloads),
        overlapping=_overlaps(active_pods, pdb_index),
        unready=unready,
        etcd=_etcd(active_pods, sorted_nodes, api_check_passes=etcd_check_passes),
        missing=missing,
    )


def _missing_pods(all_applications: Iterable[Application], now: float) -> tuple[MissingPods, ...]:
    missing = []
    for application in all_applications:
        if count := application.missing_pod_count(now):
            why = application.workload.failure if application.workload else ""
            missing.append(MissingPods(application, count, why))
    return tuple(missing)


def _node_states(
    nodes: Iterable[Node], pods: Iterable[Pod], owners: Owners, server_version: str, now: float
) -> tuple[NodeState, ...]:
    pods_by_node: dict[str, list[Pod]] = defaultdict(list)
    for pod in pods:
        pods_by_node[pod.node].append(pod)
    return tuple(_node(node, pods_by_node[node.name], owners, server_version, now) for node in nodes)


def _node(node: Node, pods: Sequence[Pod], owners: Owners, server_version: str, now: float) -> NodeState:
    cordon = cordon_of(node)
    node_obstacles = obstacles(node)
    return NodeState(
        node=node,
        skew=versions.kubelet_skew(node.kubelet_version, server_version),
        cordon=cordon,
        obstacles=node_obstacles,
        pods=len(pods),
        applications=len({owners.identity(p) for p in pods if not p.mirror}),
        why_empty=_why_empty(pods, node_obstacles),
        placements=_placements(node, pods) if node.control_plane else (),
        system_taints_text=blocking_taints(node, now),
    )


def _of_daemon_set(pod: Pod) -> bool:
    return pod.controller is not None and pod.controller.kind == "DaemonSet"


def _why_empty(pods: Sequence[Pod], obstacles: Sequence[str]) -> str:
    if not all(p.mirror or _of_daemon_set(p) for p in pods):
        return ""
    why = "; ".join(obstacles) or "nothing has been scheduled here; running pods are not rebalanced"
    return f"only static and DaemonSet pods: {why}" if pods else f"no pods: {why}"


def _placements(node: Node, pods: Iterable[Pod]) -> tuple[Placement, ...]:
    """Explain why each pod runs on this control plane node.

    Only taints that kubeadm or an administrator set matter. The taints of a cordon or an unready node are newer than
    the pods.
    """
    taints = [t for t in node.taints if t.effect in REPELLING and not t.key.startswith("node.kubernetes.io/")]
    groups: dict[PlacementReason, list[str]] = {why: [] for why in PlacementReason}
    for pod in pods:
        groups[_why_here(pod, taints)].append(pod.key)
    return tuple(Placement(why, tuple(sorted(keys))) for why, keys in groups.items() if keys)


def _why_here(pod: Pod, taints: Sequence[Taint]) -> PlacementReason:
    if pod.mirror:
        return PlacementReason.STATIC
    if not taints:
        return PlacementReason.NO_TAINT
    tolerates_all = all(any(t.covers(taint) for t in pod.tolerations) for taint in taints)
    if not tolerates_all:
        return PlacementReason.NO_TOLERATION
    return PlacementReason.DAEMON_SET if _of_daemon_set(pod) else PlacementReason.TOLERATES


def _overlaps(pods: Iterable[Pod], index: PdbsByLabel) -> tuple[Overlap, ...]:
    """Group the pods that have several PDBs by their namespace and those PDBs."""
    groups: dict[tuple[str, tuple[str, ...]], list[str]] = defaultdict(list)
    for pod in pods:
        covering = pdbs_selecting(pod, index)
        if len(covering) > 1:
            pdb_names = tuple(sorted(budget.name for budget in covering))
            groups[pod.namespace, pdb_names].append(pod.key)
    return tuple(
        Overlap(namespace, pdb_names, pods=tuple(sorted(pod_keys)))
        for (namespace, pdb_names), pod_keys in sorted(groups.items())
    )


def _pdbs_lacking_pods(
    missing: Iterable[MissingPods], pods: Iterable[Pod], owners: Owners, index: PdbsByLabel
) -> set[str]:
    under_replicated = {each.application.identity for each in missing}
    their_pods = [pod for pod in pods if owners.identity(pod) in under_replicated]
    return {budget.key for pod in their_pods for budget in pdbs_selecting(pod, index)}


def _blocking_budgets(
    budgets: Iterable[Budget], index: PdbsByLabel, unready: Iterable[Pod], pdbs_lacking_pods: set[str]
) -> list[BlockingBudget]:
    """Find the PDBs that allow no eviction."""
    unready_by_pdb: dict[str, list[str]] = defaultdict(list)
    for pod in unready:
        for budget in pdbs_selecting(pod, index):
            unready_by_pdb[budget.key].append(pod.key)
    blocking_budgets = []
    for budget in sorted(budgets, key=lambda budget: budget.key):
        unready_pods = tuple(unready_by_pdb[budget.key])
        if blocking := _explain_blocking(budget, unready_pods, lacks_pods=budget.key in pdbs_lacking_pods):
            blocking_budgets.append(blocking)
    return blocking_budgets


def _mark_opened_by_operator(
    blocking: Sequence[BlockingBudget], pods: tuple[Pod, ...], workloads: tuple[Workload, ...]
) -> tuple[BlockingBudget, ...]:
    """Mark the PDBs that an operator keeps closed (allowing no eviction) until a drain begins."""
    if not blocking:
        return ()
    lookup = Lookup(ClusterFacts(nodes=(), pods=pods, workloads=workloads))
    why = "its operator opens it during a drain"
    return tuple(
        replace(each, why=why, is_permanent=False, opened_by_operator=True)
        if opens_on_demand(lookup, each.budget)
        else each
        for each in blocking
    )


def _explain_blocking(budget: Budget, unready: tuple[str, ...], *, lacks_pods: bool) -> BlockingBudget | None:
    """Explain why the PDB allows no eviction; None if it allows one, or has no pods."""
    closed_budget = why_closed(budget)
    if closed_budget is None:
        return None
    if lacks_pods and opens_with_more_pods(budget):
        closed_budget = _blame_missing_pods(closed_budget)
    can_evict_unready = budget.always_allow_unhealthy and unready
    note = "; unready pods can still be evicted" if can_evict_unready else ""
    return BlockingBudget(budget, closed_budget.why + note, is_permanent=closed_budget.is_permanent, unready=unready)


def _blame_missing_pods(closed_budget: ClosedBudget) -> ClosedBudget:
    """Make "never allows an eviction" a temporary reason: the PDB opens once its pods exist. Keep any other reason."""
    temporary = ClosedBudget(reword_for_missing_pods(closed_budget.why))
    has_other_reason = temporary.why == closed_budget.why
    return closed_budget if has_other_reason else temporary


def _etcd(pods: Iterable[Pod], nodes: Sequence[Node], *, api_check_passes: bool | None) -> EtcdOverview:
    """Assess etcd from its static pods and the API server's check."""
    # Source: kubeadm labels etcd's static pods `component: etcd`. Their readiness probe asks the member.
    pod_members = tuple(
        EtcdMember(p.key, p.node, p.ready)
        for p in sorted(pods, key=lambda p: p.key)
        if p.mirror and p.namespace == "kube-system" and p.labels.get("component") == "etcd"
    )
    if rancher.distribution(nodes):  # k3s or RKE2: roles say which servers have a member
        pod_member_by_node = {member.node: member for member in pod_members}
        etcd_nodes = [node for node in nodes if rancher.ETCD_ROLE in node.roles]
        members = tuple(_rancher_member(node, pod_member_by_node.get(node.name)) for node in etcd_nodes)
        nodes_without_member: tuple[str, ...] = ()
    else:
        members = pod_members
        nodes_without_member = _control_planes_without_member(nodes, members)
    health = _etcd_health(members, nodes_without_member, api_check_passes=api_check_passes)
    return EtcdOverview(health, api_check_passes, members, nodes_without_member)


def _control_planes_without_member(nodes: Sequence[Node], members: Sequence[EtcdMember]) -> tuple[str, ...]:
    member_nodes = {member.node for member in members}
    others = tuple(node.name for node in nodes if node.control_plane and node.name not in member_nodes)
    is_etcd_external = not members
    return () if is_etcd_external else others


def _rancher_member(node: Node, static: EtcdMember | None) -> EtcdMember:
    """Assess the etcd member of a k3s or RKE2 server. Older releases have no node condition for it."""
    voter = node.conditions.get(rancher.VOTER)
    is_voting = voter.status == "True" if voter else node.ready
    ready = is_voting and not node.lost and (static is None or static.ready)
    return EtcdMember(static.pod if static else "", node.name, ready)


def _etcd_health(
    members: Sequence[EtcdMember], nodes_without_member: Sequence[str], *, api_check_passes: bool | None
) -> EtcdHealth:
    """Assess etcd's health. Without the API server's check, ready pods alone do not mean healthy."""
    if api_check_passes is False:
        return EtcdHealth.FAILING
    if nodes_without_member or not all(m.ready for m in members):
        return EtcdHealth.DEGRADED
    if api_check_passes is None:
        return EtcdHealth.UNKNOWN
    return EtcdHealth.HEALTHY if members else EtcdHealth.ANSWERS
