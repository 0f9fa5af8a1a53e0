"""Judge changed nodes by the applications' own pods, which need much that a probe pod does not. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass

from orchestrator.kube.model import START_ERRORS, Node, Pod, Service
from orchestrator.kube.workloads import SYSTEM_NAMESPACE, replicated_application
from orchestrator.maintenance.drain.rules.placement import REPELLING, ignores_cordon
from orchestrator.maintenance.health.gates.excuses import owner_key, subject_of
from orchestrator.maintenance.health.verification.facts import CRASH_LOOP, ClusterHealth, WorkloadHealth

#: Controllers and the scheduler get this long to place a new pod.
PLACEMENT_S = 15.0
#: A container that could not be created or started for this long is not expected to start.
GIVE_UP_AFTER_S = 60.0
#: Unlike a crash or a slow pull, these do not depend on other pods or on a registry.
_CANNOT_START = START_ERRORS | {"ErrImageNeverPull"}


@dataclass(frozen=True, slots=True)
class NewPods:
    """One look at the pods that replace those which a run has evicted."""

    ready: tuple[Pod, ...] = ()  # on changed nodes, and created since the change
    unready: tuple[Pod, ...] = ()  # on changed nodes, of workloads that have fewer Ready pods than before
    unready_elsewhere: tuple[Pod, ...] = ()  # of the same workloads
    is_placing: bool = False  # some have not been created or scheduled yet
    has_unschedulable: bool = False  # some can only run on the drained node


def find_new_pods(
    pods: Iterable[Pod],
    workload_by_owner: Mapping[str, str],
    *,
    expected: Mapping[str, int],
    changed: Collection[str],
    is_new: Callable[[Pod], bool],
) -> NewPods:
    """Sort the pods of these owners. Only the workloads in `expected` count, with their number of Ready pods."""
    owned = [(workload_by_owner.get(owner_key(pod)), pod) for pod in pods if pod.deleting_since is None]
    lasting = [(key, pod) for key, pod in owned if key and not pod.completes]
    live = [(key, pod) for key, pod in lasting if not pod.finished]
    ready = Counter(key for key, pod in live if pod.ready)
    placed = Counter(key for key, pod in live if pod.node or pod.waiting_reason)
    # Source: kubernetes#99482: a pod that the kubelet rejects, as for a missing device, has failed without starting.
    on_changed = [(key, pod) for key, pod in lasting if key in expected and pod.node in changed]
    unready = [(key, pod) for key, pod in on_changed if not pod.ready and ready[key] < expected[key]]
    failing_workloads = {key for key, _ in unready}
    return NewPods(
        ready=tuple(pod for _, pod in on_changed if pod.ready and is_new(pod)),
        unready=tuple(pod for _, pod in unready),
        unready_elsewhere=tuple(
            pod for key, pod in live if key in failing_workloads and not pod.ready and pod.node not in ("", *changed)
        ),
        is_placing=any(placed[key] < count for key, count in expected.items()),
        has_unschedulable=any(not pod.node and pod.waiting_reason and is_new(pod) for _, pod in live),
    )


def expected_pods(
    workloads: Iterable[str], before: ClusterHealth, current: ClusterHealth, accepted: Collection[str]
) -> dict[str, int]:
    """Return how many Ready pods these workloads should have, except for those whose pods say nothing about a node.

    Those are the ones that were unhealthy, or have been redeployed, and system components, which the probe covers.
    """
    expected = {}
    for key in workloads:
        previous, found = before.workloads.get(key), current.workloads.get(key)
        is_application = not subject_of(key).startswith(f"{SYSTEM_NAMESPACE}/") and not key.startswith("DaemonSet ")
        if previous is None or found is None or not is_application or subject_of(key) in accepted:
            continue
        is_redeployed = found.revision not in ("", previous.revision)
        if previous.ready >= previous.wanted and not is_redeployed:
            expected[key] = min(previous.ready, found.wanted)
    return expected


class StartWatch:
    """Decides, look by look, whether new pods are still worth waiting for."""

    def __init__(self, began: float) -> None:
        self._began = began
        self._failed_to_start_at: dict[str, float] = {}  # by UID

    def hopeless(self, pods: NewPods, now: float) -> list[Pod]:
        """Return the pods whose containers have failed to start for `GIVE_UP_AFTER_S`."""
        for pod in pods.unready:
            if pod.waiting_reason in _CANNOT_START:
                self._failed_to_start_at.setdefault(pod.uid, now)
        failing = filter(self._fails_to_start, pods.unready)
        return [pod for pod in failing if now - self._failed_to_start_at[pod.uid] >= GIVE_UP_AFTER_S]

    def _fails_to_start(self, pod: Pod) -> bool:
        # Source: kubelet, `doBackOff`: between two attempts to start a container, the reason is CrashLoopBackOff.
        return pod.uid in self._failed_to_start_at and pod.waiting_reason in (*_CANNOT_START, CRASH_LOOP)

    def must_wait(self, pods: NewPods, now: float) -> bool:
        """Return whether the run has to keep waiting before it changes the next node."""
        waited_s = now - self._began
        if pods.is_placing and waited_s < PLACEMENT_S:
            return True
        if not pods.has_unschedulable:
            return bool(pods.unready)
        # Some pods are down until the drained node returns, and the others may need them. So those only have to start.
        is_creating = any(not pod.containers and pod.waiting_reason != CRASH_LOOP for pod in pods.unready)
        return (is_creating and waited_s < GIVE_UP_AFTER_S) or any(map(self._fails_to_start, pods.unready))


def is_spare_replica(pod: Pod, workload: WorkloadHealth) -> bool:
    """Return whether a pod is one of several Ready replicas of a Deployment, and has no data and no special needs."""
    application = replicated_application(pod)
    is_replica = application is not None and application.kind == "Deployment" and pod.deleting_since is None
    has_data = pod.claims or pod.storage or pod.empty_dir
    needs_care = pod.manual_step or pod.responders or pod.trait_overrides or ignores_cordon(pod)
    return is_replica and workload.ready >= workload.wanted > 1 and not has_data and not needs_care


def may_drop_requests(pod: Pod, services: Iterable[Service]) -> bool:
    """Return whether an evicted pod may exit while its Services still send it requests."""
    return not pod.pre_stop and any(each.selector and each.selector.items() <= pod.labels.items() for each in services)


def may_run_on(pod: Pod, node: Node) -> bool:
    """Return whether the node is in service, and the pod's node selector and tolerations allow it."""
    repelling = (taint for taint in node.taints if taint.effect in REPELLING)
    is_tolerated = all(any(toleration.covers(taint) for toleration in pod.tolerations) for taint in repelling)
    return node.ready and not node.unschedulable and is_tolerated and pod.node_selector.items() <= node.labels.items()
