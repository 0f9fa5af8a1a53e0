"""The health of a whole cluster at one moment. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from orchestrator.kube.indexes import by_namespace, having
from orchestrator.kube.model import IMAGE_ERRORS, START_ERRORS, Node, OwnerRef, Pod, Workload
from orchestrator.kube.workloads import of_daemon_set
from orchestrator.maintenance.drain.rules.placement import ignores_cordon
from orchestrator.maintenance.health.gates.excuses import (
    HARMLESS_RESTARTS,
    has_crashed_repeatedly,
    rollout_fingerprints,
    workload_key,
)

#: Such a pod counts as healthy once it has run this long. Source: the kubelet's back-off is 10 s, 20 s, and so on.
STABLE_S = 30.0
#: Source: the cluster autoscaler and Karpenter set these before they drain a node and delete its machine.
_REMOVAL_TAINTS = ("ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted")
_KEEP_PODS_RUNNING = ("ReplicaSet", "StatefulSet", "DaemonSet", "ReplicationController")
CRASH_LOOP = "CrashLoopBackOff"
#: A static pod only counts as failing if the kubelet reports one of these. Source: kubernetes#137309 and #109433: its
#: mirror pod can stay Pending or Failed while it runs.
_STATIC_POD_FAILURES = IMAGE_ERRORS | START_ERRORS | {CRASH_LOOP}

ProblemsByNode = dict[str, dict[str, str]]


class WorkloadHealth(msgspec.Struct, frozen=True, omit_defaults=True):
    """The pods of one workload. Those that keep restarting do not count as Ready."""

    ready: int
    wanted: int  # for an operator's resource, the pods that exist; `expectations.py` adds those that should
    revision: str = ""  # changes when its owner edits it
    why: str = ""  # what is wrong with one of its pods
    unschedulable: bool = False  # none of its failing pods has a node
    crashed: bool = False  # one of its pods has crashed
    in_crash_loop: bool = False  # one of its failing pods has crashed repeatedly
    ready_since: int = 0  # when the last of its Ready pods became Ready
    nodes: tuple[str, ...] = ()  # for a DaemonSet, the nodes that have its pod
    operator_api: str = ""  # for an operator's resource, its `apiVersion`
    is_unread: bool = False  # that resource could not be read, so it may have been scaled down or deleted


class ClusterHealth(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster at one moment. Journals and rollouts store this, so never rename a field."""

    nodes: ProblemsByNode = {}  # node -> condition -> its problem
    workloads: dict[str, WorkloadHealth] = {}  # by `workload_key`; Jobs and pods without a controller are left out
    daemons: ProblemsByNode = {}  # node -> DaemonSet or static pod -> its problem there
    restarts: dict[str, int] = {}  # UID of a pod -> its restarts, if it has any
    checks: dict[str, str] = {}  # `CHECK: SUBJECT` -> the problem that one of the user's checks reports
    allocatable: dict[str, dict[str, float]] = {}  # node -> resource -> amount
    #: Static pod in `daemons` -> the kubelet's reason, such as `ErrImagePull`. Not stored if there is no such pod.
    static_pod_reasons: dict[str, str] | msgspec.UnsetType = msgspec.UNSET

    def cannot_start_static_pod(self, node: str, key: str) -> bool:
        """Return whether an entry of `daemons` is a static pod that does not start, rather than one that crashes."""
        if self.static_pod_reasons is msgspec.UNSET:  # earlier releases only stored the reason as a part of the text
            return key.startswith("Pod ") and CRASH_LOOP not in self.daemons[node][key]
        return key in self.static_pod_reasons and self.static_pod_reasons[key] != CRASH_LOOP


def cluster_health(
    nodes: Collection[Node], pods: Collection[Pod], workloads: Collection[Workload], restarting: Collection[str]
) -> ClusterHealth:
    """Sum up a cluster. `restarting` has the UIDs of pods that are only Ready between their crashes."""
    key_by_uid = {workload.uid: workload_key(workload) for workload in workloads}
    # The pods of Jobs and the like are expected to complete.
    lasting_pods = [pod for pod in pods if not pod.finished and not pod.completes and pod.deleting_since is None]
    failing_static_pods = filter(_is_failing_static_pod, lasting_pods)
    return ClusterHealth(
        nodes=_node_health(nodes),
        workloads=_workload_health(workloads, lasting_pods, key_by_uid, restarting),
        daemons=_daemon_problems(lasting_pods, key_by_uid, restarting),
        restarts={pod.uid: pod.restarts for pod in pods if pod.restarts},
        allocatable=_allocatable(nodes),
        static_pod_reasons={_static_pod_key(pod): pod.waiting_reason for pod in failing_static_pods} or msgspec.UNSET,
    )


def _workload_health(
    workloads: Collection[Workload], pods: Iterable[Pod], key_by_uid: Mapping[str, str], restarting: Collection[str]
) -> dict[str, WorkloadHealth]:
    desired = _desired_replicas(workloads, key_by_uid)
    pods_by_workload: dict[str, list[Pod]] = {key: [] for key in desired}
    for pod in pods:
        if not pod.mirror and (owner := pod.controller):
            pods_by_workload.setdefault(_owner_key(owner, pod.namespace, key_by_uid), []).append(pod)

    revision_of = rollout_fingerprints(workloads)
    failures = {key_by_uid[workload.uid]: workload.failure for workload in workloads if workload.failure}
    health = {}
    for key, workload_pods in pods_by_workload.items():
        failing = [pod for pod in workload_pods if _pod_problem(pod, restarting)]
        health[key] = WorkloadHealth(
            ready=len(workload_pods) - len(failing),
            wanted=desired.get(key, len(workload_pods)),
            revision=revision_of.get(key, ""),
            why=_pod_problem(failing[0], restarting) if failing else failures.get(key, ""),
            unschedulable=not any(pod.node for pod in failing or workload_pods),
            crashed=any(pod.crashed for pod in workload_pods),
            in_crash_loop=any(map(has_crashed_repeatedly, failing)),
            ready_since=int(max((pod.ready_since or 0 for pod in workload_pods if pod.ready), default=0)),
            nodes=tuple(sorted({pod.node for pod in workload_pods if pod.node and of_daemon_set(pod)})),
            operator_api="" if key in desired else _operator_api(workload_pods[0]),
        )
    return health


def _operator_api(pod: Pod) -> str:
    """Return the `apiVersion` of a pod's controller if that is a custom resource; otherwise ""."""
    api_version = pod.controller.api_version if pod.controller else ""
    group, _, _ = api_version.rpartition("/")
    # Source: the group of a CRD must contain a dot. Pods that ignore cordons, such as agents, come and go with nodes.
    return api_version if "." in group and not ignores_cordon(pod) else ""


def _desired_replicas(workloads: Iterable[Workload], key_by_uid: Mapping[str, str]) -> Counter[str]:
    """Add up the replicas by `workload_key`, which the ReplicaSets of one Deployment share."""
    desired: Counter[str] = Counter()
    for workload in workloads:
        if workload.kind in _KEEP_PODS_RUNNING and workload.wanted is not None:
            desired[key_by_uid[workload.uid]] += workload.wanted
    return desired


def _daemon_problems(pods: Iterable[Pod], key_by_uid: Mapping[str, str], restarting: Collection[str]) -> ProblemsByNode:
    """Return the problems of each node's static pods and DaemonSet pods."""
    problems: ProblemsByNode = {}
    for pod in pods:
        owner = pod.controller
        if pod.mirror:
            if _is_failing_static_pod(pod):
                problems.setdefault(pod.node, {})[_static_pod_key(pod)] = _pod_problem(pod, restarting)
        elif owner and owner.kind == "DaemonSet" and (problem := _pod_problem(pod, restarting)):
            problems.setdefault(pod.node, {})[_owner_key(owner, pod.namespace, key_by_uid)] = problem
    return problems


def _is_failing_static_pod(pod: Pod) -> bool:
    return pod.mirror and pod.waiting_reason in _STATIC_POD_FAILURES and not pod.ready


def _static_pod_key(pod: Pod) -> str:
    return f"Pod {pod.key}"


def _owner_key(owner: OwnerRef, namespace: str, key_by_uid: Mapping[str, str]) -> str:
    """Return the `workload_key` of a pod's controller, even if that is not among the known workloads."""
    return key_by_uid.get(owner.uid) or f"{owner.kind} {namespace}/{owner.name}"


@dataclass(frozen=True, slots=True)
class _NamespaceHealth:
    computed_from: object  # the cache key: its pods, its workloads, and its pods that keep restarting
    health: ClusterHealth


class HealthTracker:
    """Sums up a cluster again and again, and recomputes only the namespaces that have changed."""

    def __init__(self) -> None:
        self._namespaces: dict[str, _NamespaceHealth] = {}

    def health(
        self, nodes: Collection[Node], pods: Sequence[Pod], workloads: Sequence[Workload], restarting: Collection[str]
    ) -> ClusterHealth:
        """Return the same as `cluster_health`. Only pods that have crashed can be `restarting`."""
        pods_in = by_namespace(pods)
        workloads_in = by_namespace(workloads)
        # `having` filters through an incrementally updated index, instead of testing every object in every round.
        restarting_in = by_namespace(pod for pod in having(pods, _has_crashed) if pod.uid in restarting)
        total = ClusterHealth(nodes=_node_health(nodes), allocatable=_allocatable(nodes))
        namespaces = {}
        static_pod_reasons: dict[str, str] = {}
        for name in sorted(pods_in.keys() | workloads_in.keys()):
            namespace_pods = pods_in.get(name, ())
            namespace_workloads = workloads_in.get(name, ())
            inputs = namespace_pods, namespace_workloads, restarting_in.get(name)
            cached = self._namespaces.get(name)
            if cached and cached.computed_from == inputs:
                health = cached.health
            else:
                health = cluster_health((), namespace_pods, namespace_workloads, restarting)
            namespaces[name] = _NamespaceHealth(inputs, health)
            _add_namespace(total, health)
            static_pod_reasons |= health.static_pod_reasons or {}
        self._namespaces = namespaces
        return msgspec.structs.replace(total, static_pod_reasons=static_pod_reasons or msgspec.UNSET)


def _add_namespace(total: ClusterHealth, namespace: ClusterHealth) -> None:
    total.workloads.update(namespace.workloads)
    total.restarts.update(namespace.restarts)
    for node, problems in namespace.daemons.items():
        total.daemons.setdefault(node, {}).update(problems)


def _node_health(nodes: Collection[Node]) -> ProblemsByNode:
    health: ProblemsByNode = {node.name: {} for node in nodes}
    for node in having(nodes, _has_problems):
        health[node.name] = node.problems
    for node in having(nodes, _is_being_removed):
        del health[node.name]
    return health


def _allocatable(nodes: Iterable[Node]) -> dict[str, dict[str, float]]:
    return {node.name: dict(node.allocatable) for node in nodes if node.allocatable}


def _has_problems(node: Node) -> bool:
    return bool(node.problems)


def _has_crashed(pod: Pod) -> bool:
    return pod.crashed


def _is_being_removed(node: Node) -> bool:
    return any(taint.key in _REMOVAL_TAINTS for taint in node.taints)


def _pod_problem(pod: Pod, restarting: Collection[str]) -> str:
    if not pod.ready:
        return f"{pod.name} is not Ready: {pod.waiting_reason_and_message}".removesuffix(": ")
    return f"{pod.name} keeps restarting: {pod.restarts} restarts" if pod.uid in restarting else ""


class RestartWatch:
    """Finds pods that keep restarting, by looking repeatedly. This does not depend on the clocks of the nodes."""

    def __init__(self) -> None:
        self._first_seen: dict[tuple[str, int], float] = {}  # UID and restart count -> when

    def observe(self, pods: Iterable[Pod], baseline: ClusterHealth, now: float) -> set[str]:
        """Return the UIDs of pods that have crashed repeatedly since the baseline, and have not been stable since."""
        uids = set()
        for pod in having(pods, _has_crashed):
            if pod.restarts - baseline.restarts.get(pod.uid, 0) > HARMLESS_RESTARTS:
                since = self._first_seen.setdefault((pod.uid, pod.restarts), now)
                if now - since < STABLE_S:
                    uids.add(pod.uid)
        return uids
