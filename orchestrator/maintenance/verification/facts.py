"""The health of a whole cluster, and the one comparison of it with a baseline. Pure.

The baseline is the health before the run. A problem stops the run unless it has an excuse, such as being in the
baseline.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from orchestrator.kube.indexes import by_namespace, having
from orchestrator.kube.model import CRASH_LOOP_S, IMAGE_ERRORS, START_ERRORS, Node, OwnerRef, Pod, Workload
from orchestrator.maintenance.health.excuses import rollout_fingerprints, subject_of, workload_key

#: A reboot or an outage of the API may restart a container once. More often than that is a crash loop.
_HARMLESS_RESTARTS = 1
#: Such a pod counts as healthy once it has run this long. Source: the kubelet's back-off is 10 s, 20 s, and so on.
STABLE_S = 30.0
#: Source: the cluster autoscaler and Karpenter set these before they drain a node and delete its machine.
_REMOVAL_TAINTS = ("ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted")
_KEEP_PODS_RUNNING = ("ReplicaSet", "StatefulSet", "DaemonSet", "ReplicationController")
_CRASH_LOOP = "CrashLoopBackOff"
#: A static pod only counts as failing if the kubelet reports one of these. Source: kubernetes#137309 and #109433: its
#: mirror pod can stay Pending or Failed while it runs.
_STATIC_POD_FAILURES = IMAGE_ERRORS | START_ERRORS | {_CRASH_LOOP}

ProblemsByNode = dict[str, dict[str, str]]


class WorkloadHealth(msgspec.Struct, frozen=True, omit_defaults=True):
    """The pods of one workload. Those that keep restarting do not count as Ready."""

    ready: int
    wanted: int
    revision: str = ""
    why: str = ""  # what is wrong with one of its pods
    unschedulable: bool = False  # none of its pods has a node


class ClusterHealth(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster at one moment. Journals and rollouts store this, so never rename a field."""

    nodes: ProblemsByNode = {}  # node -> condition -> its problem
    workloads: dict[str, WorkloadHealth] = {}  # by `workload_key`; Jobs and pods without a controller are left out
    daemons: ProblemsByNode = {}  # node -> DaemonSet or static pod -> its problem there
    restarts: dict[str, int] = {}  # UID of a pod -> its restarts, if it has any
    checks: dict[str, str] = {}  # `CHECK: SUBJECT` -> the problem that one of the user's checks reports


def cluster_health(
    nodes: Collection[Node], pods: Collection[Pod], workloads: Collection[Workload], restarting: Collection[str]
) -> ClusterHealth:
    """Sum up a cluster. `restarting` has the UIDs of pods that are only Ready between their crashes."""
    key_by_uid = {workload.uid: workload_key(workload) for workload in workloads}
    # The pods of Jobs and the like are expected to complete.
    lasting_pods = [pod for pod in pods if not pod.finished and not pod.completes and pod.deleting_since is None]
    return ClusterHealth(
        nodes=_node_health(nodes),
        workloads=_workload_health(workloads, lasting_pods, key_by_uid, restarting),
        daemons=_daemon_problems(lasting_pods, key_by_uid, restarting),
        restarts={pod.uid: pod.restarts for pod in pods if pod.restarts},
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
        problems = [problem for pod in workload_pods if (problem := _pod_problem(pod, restarting))]
        health[key] = WorkloadHealth(
            ready=len(workload_pods) - len(problems),
            wanted=desired.get(key, len(workload_pods)),
            revision=revision_of.get(key, ""),
            why=problems[0] if problems else failures.get(key, ""),
            unschedulable=not any(pod.node for pod in workload_pods),
        )
    return health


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
            if pod.waiting_reason in _STATIC_POD_FAILURES and not pod.ready:
                problems.setdefault(pod.node, {})[f"Pod {pod.key}"] = _pod_problem(pod, restarting)
        elif owner and owner.kind == "DaemonSet" and (problem := _pod_problem(pod, restarting)):
            problems.setdefault(pod.node, {})[_owner_key(owner, pod.namespace, key_by_uid)] = problem
    return problems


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
        total = ClusterHealth(nodes=_node_health(nodes))
        namespaces = {}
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
        self._namespaces = namespaces
        return total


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


def crash_looping(pods: Iterable[Pod], now: float) -> set[str]:
    """Return the UIDs of the pods that seem to be in a crash loop, judging by one look."""
    suspects = (pod for pod in pods if pod.crashed and pod.restarts > _HARMLESS_RESTARTS)
    return {pod.uid for pod in suspects if now - (pod.ready_since or 0.0) < CRASH_LOOP_S}


class RestartWatch:
    """Finds pods that keep restarting, by looking repeatedly. This does not depend on the clocks of the nodes."""

    def __init__(self) -> None:
        self._first_seen: dict[tuple[str, int], float] = {}  # UID and restart count -> when

    def observe(self, pods: Iterable[Pod], baseline: ClusterHealth, now: float) -> set[str]:
        """Return the UIDs of pods that have crashed repeatedly since the baseline, and have not been stable since."""
        uids = set()
        for pod in having(pods, _has_crashed):
            if pod.restarts - baseline.restarts.get(pod.uid, 0) > _HARMLESS_RESTARTS:
                since = self._first_seen.setdefault((pod.uid, pod.restarts), now)
                if now - since < STABLE_S:
                    uids.add(pod.uid)
        return uids


@dataclass(frozen=True, slots=True)
class Regression:
    """Something that is unhealthy now."""

    subject: str  # what `--accept` takes: a node, a workload as `namespace/name`, or a check
    text: str
    excuse: str = ""  # why it does not stop the run; "" if it does


@dataclass(frozen=True, slots=True, kw_only=True)
class RunScope:
    """What the run has done so far, and what it was allowed to do."""

    changed_nodes: Collection[str]
    accepted: Collection[str] = ()
    displaced: Collection[str] = ()  # workloads for which the forecast found no node
    #: Whether a workload is excused if its spec has changed during the run.
    excuses_spec_changes: bool = True


_PREEXISTING = "already before the run"


def compare(before: ClusterHealth, after: ClusterHealth, scope: RunScope) -> list[Regression]:
    """Return what is unhealthy, nodes first. Deleted and scaled-to-zero workloads are ignored."""
    regressions = [
        *_node_regressions(before, after, scope),
        *_daemon_regressions(before, after, scope),
        *_workload_regressions(before, after, scope),
    ]
    for key, text in after.checks.items():
        check_name, _, _ = key.partition(": ")
        regressions.append(Regression(check_name, text, _PREEXISTING if key in before.checks else ""))
    return [
        Regression(each.subject, each.text, "accepted") if each.subject in scope.accepted else each
        for each in regressions
    ]


def _node_regressions(before: ClusterHealth, after: ClusterHealth, scope: RunScope) -> Iterator[Regression]:
    for node, problems in after.nodes.items():
        for condition, text in problems.items():
            excuse = ""
            if condition in before.nodes.get(node, ()):
                excuse = _PREEXISTING
            elif node not in scope.changed_nodes:
                excuse = "not changed by this run"
            yield Regression(node, f"{node} {text}", excuse)


def _daemon_regressions(before: ClusterHealth, after: ClusterHealth, scope: RunScope) -> Iterator[Regression]:
    failing_anywhere = {
        _key_on_any_node(key, node, problem)
        for node, problems in before.daemons.items()
        for key, problem in problems.items()
    }
    for node, problems in after.daemons.items():
        is_gone_or_leaving = node not in after.nodes
        if node not in scope.changed_nodes or is_gone_or_leaving or node in scope.accepted:
            continue
        for key, problem in problems.items():
            if node in before.nodes:
                failed_before = key in before.daemons.get(node, ())
            else:  # a new node has no baseline, so what already failed on any node is excused there
                failed_before = _key_on_any_node(key, node, problem) in failing_anywhere
            excuse = _PREEXISTING if failed_before else _spec_change_excuse(key, before, after, scope)
            yield Regression(subject_of(key), f"{key} fails on {node} ({problem})", excuse)


def _key_on_any_node(key: str, node: str, problem: str) -> str:
    """Remove the node's name from the key of a static pod that cannot start, for example because its image is gone.

    A crashing one keeps it, so that it excuses no other: it may depend on its node, such as on a network interface.
    """
    is_unstarted_static_pod = key.startswith("Pod ") and _CRASH_LOOP not in problem
    return key.removesuffix(f"-{node}") if is_unstarted_static_pod else key


def _required_ready(previous: WorkloadHealth, current: WorkloadHealth) -> int:
    """Return how many pods must be Ready: as many as before, or fewer after a scale-down, but at least one."""
    return max(1, min(previous.ready, current.wanted))


def _workload_regressions(before: ClusterHealth, after: ClusterHealth, scope: RunScope) -> Iterator[Regression]:
    for key, previous in before.workloads.items():
        current = after.workloads.get(key)
        if current is None or not current.wanted or current.ready >= _required_ready(previous, current):
            continue
        if not previous.ready:
            excuse = _PREEXISTING
        elif current.ready:
            excuse = "still available"
        elif current.unschedulable and subject_of(key) in scope.displaced:
            excuse = "as forecast"
        else:
            excuse = _spec_change_excuse(key, before, after, scope)
        why = f" ({current.why})" if current.why and not excuse else ""
        yield Regression(subject_of(key), f"{key} has {current.ready} of {current.wanted} pods Ready{why}", excuse)


def _spec_change_excuse(key: str, before: ClusterHealth, after: ClusterHealth, scope: RunScope) -> str:
    if key not in after.workloads:  # a static pod
        return ""
    if key not in before.workloads:
        return "created during the run"
    changed = before.workloads[key].revision != after.workloads[key].revision
    return "its spec has changed" if changed and scope.excuses_spec_changes else ""


def merge_baselines(current: ClusterHealth, earlier: ClusterHealth) -> ClusterHealth:
    """Merge an unfinished run's baseline into a new one, so that what broke since is still reported as a regression."""
    workloads = dict(current.workloads)
    for key, previous in earlier.workloads.items():
        if key in workloads and previous.ready > workloads[key].ready:
            workloads[key] = previous
    return ClusterHealth(
        nodes=_preexisting_problems(current.nodes, earlier.nodes, earlier_nodes=earlier.nodes),
        workloads=workloads,
        daemons=_preexisting_problems(current.daemons, earlier.daemons, earlier_nodes=earlier.nodes),
        restarts=earlier.restarts,
        checks={key: text for key, text in current.checks.items() if key in earlier.checks},
    )


def _preexisting_problems(
    current: ProblemsByNode, earlier: ProblemsByNode, *, earlier_nodes: Collection[str]
) -> ProblemsByNode:
    """Drop the problems that are new since the earlier run. A node that has joined since then keeps all of them."""
    by_node = dict(current)
    for node in set(earlier_nodes).intersection(current):
        by_node[node] = {key: text for key, text in current[node].items() if key in earlier.get(node, ())}
    return by_node
