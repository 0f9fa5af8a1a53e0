"""Check the result of a drain: report the workloads that have fewer ready pods or fewer zones than before."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestrator.engine.plan import StepFacts, recorded
from orchestrator.errors import ApiError
from orchestrator.kube.causes import find_causes
from orchestrator.kube.indexes import in_namespaces
from orchestrator.kube.model import Pod
from orchestrator.kube.scheduling import ZONE
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.delays import FAILURES, DelayReason, delay_of_pod
from orchestrator.maintenance.drain.namespaces import pods_in_namespaces
from orchestrator.maintenance.drain.rules.interrupts import serves_volumes
from orchestrator.maintenance.drain.rules.moved_pods import is_serving, workload_key_of
from orchestrator.messages.text import shorten
from orchestrator.output.text import count

if TYPE_CHECKING:
    from orchestrator.engine.actions import StepContext
    from orchestrator.kube.protocols import KubeReader
    from orchestrator.maintenance.drain.forecast.facts import ClusterFacts

#: The scheduler decides on a new pod within this time. A StatefulSet creates its pod when the old one is gone.
SCHEDULING_TIMEOUT_S = 2.0
_POLL_INTERVAL_S = 0.25
#: Messages from Kubernetes are shortened to this length.
MAX_MESSAGE_LENGTH = 76

#: Nothing replaces a bare pod, and a Job starts its next pod after a back-off. The forecast reports both.
_NOT_REPLACED = frozenset({"Pod", "Job"})

#: The name of a note in the journal, followed by the ID of the drain's step.
_START_NOTE = "drain-start:"

_ByWorkload = Mapping[ApplicationKey, Sequence[Pod]]


class DrainStart(StepFacts, frozen=True, kw_only=True):
    """Separates the original pods from their replacements, even in a resumed drain. The journal stores this."""

    #: When the cluster's newest pod was created. This is the API server's time, so clock skew does not matter.
    newest_pod_created: float = 0.0


@dataclass(frozen=True, slots=True)
class _WorkloadPods:
    """The pods of a workload: the ready ones before the drain, and all that are not terminating now."""

    name: str
    evicted: Pod  # any one of its evicted pods
    ready_before: Sequence[Pod]
    after: Sequence[Pod]

    @property
    def ready_count(self) -> int:
        return sum(pod.ready for pod in self.after)

    @property
    def stuck(self) -> list[Pod]:
        """The pods that have no node or cannot start."""
        unready = (pod for pod in self.after if not pod.ready)
        return [pod for pod in unready if _is_stuck(pod)]

    @property
    def has_scheduled_pod(self) -> bool:
        return any(pod.node for pod in self.after)

    @property
    def awaits_scheduling(self) -> bool:
        """Whether none of its pods has a node, although one may still be created or scheduled."""
        return not self.has_scheduled_pod and not self.are_all_stuck

    @property
    def are_all_stuck(self) -> bool:
        return bool(self.after) and len(self.stuck) == len(self.after)

    @property
    def is_down(self) -> bool:
        """Whether it had a ready pod, and now has none that is ready or starting."""
        # An unscheduled pod does not count as starting, because `_read_workloads` has already waited for the scheduler.
        has_viable_pod = self.has_scheduled_pod and not self.are_all_stuck
        return bool(self.ready_before) and not has_viable_pod


def record_start(before: ClusterFacts, run: StepContext) -> DrainStart | None:
    """Return when this step began to evict, and store that the first time. None if there is no zone to lose."""
    if len(set(_zone_by_node(before).values())) <= 1:
        return None
    name = _START_NOTE + run.step.id
    start = recorded(run.read_history(), name, DrainStart)
    if start is None:
        start = DrainStart(newest_pod_created=max((pod.created for pod in before.pods), default=0.0))
        run.note(name, start)
    return start


def report_outcome(
    reader: KubeReader, before: ClusterFacts, start: DrainStart | None, evicted: Iterable[Pod], run: StepContext
) -> None:
    """Report each workload of the `evicted` pods that is down, or has fewer ready pods or zones than `before`."""
    evicted_by_workload = {workload_key_of(pod): pod for pod in evicted if _expects_replacement(pod)}
    pods_before = in_namespaces(before.pods, (key.namespace for key in evicted_by_workload))
    serving_by_workload = _group_by_workload(filter(is_serving, pods_before))
    originals_by_workload = {key: _without_replacements(serving_by_workload[key]) for key in evicted_by_workload}
    try:
        workloads = _read_workloads(reader, evicted_by_workload, originals_by_workload, run)
    except ApiError:  # this report must not change the result of the drain
        return
    zones = _zone_by_node(before)
    starting = []
    for workload in workloads:
        ready_now = workload.ready_count
        ready_before = len(workload.ready_before)
        if workload.is_down:
            why = f"{workload.name} is down: {_why_not_ready(reader, workload, workload.after)}"
            run.emit("drain.stopped", level="warning", why=why)  # the workload has stopped, not the drain
        elif ready_now < ready_before and workload.stuck:
            cause = _why_not_ready(reader, workload, workload.stuck)
            why = f"{workload.name} has {ready_now} of {ready_before} pods Ready: {cause}"
            run.emit("drain.reduced", level="warning", workload=workload.name, why=why)
        elif ready_now < ready_before:
            starting.append({"workload": workload.name, "ready": ready_now, "before": ready_before})
        if start and (zone_loss := _describe_lost_zones(workload, zones, start)):
            run.emit("drain.reduced", level="warning", workload=workload.name, why=zone_loss)
    if starting:
        run.emit("drain.starting", workloads=starting)


def _zone_by_node(cluster: ClusterFacts) -> dict[str, str]:
    return {node.name: node.labels[ZONE] for node in cluster.nodes if ZONE in node.labels}


def _is_stuck(pod: Pod) -> bool:
    """Whether the pod is unschedulable, or cannot start, for example because of a crash loop or a missing image."""
    delay = delay_of_pod(pod)
    return delay is DelayReason.NO_NODE or delay in FAILURES


def _expects_replacement(pod: Pod) -> bool:
    # A storage pod that is pinned with `spec.nodeName` only serves its own node, so it is not missed elsewhere.
    is_node_storage = pod.pinned and serves_volumes(pod)
    return not pod.finished and not is_node_storage and workload_key_of(pod).kind not in _NOT_REPLACED


def _read_workloads(
    reader: KubeReader, evicted_by_workload: Mapping[ApplicationKey, Pod], before: _ByWorkload, run: StepContext
) -> list[_WorkloadPods]:
    """Read the workloads, except those that have no pods because they were scaled to zero."""
    found = _poll_until_scheduled(reader, evicted_by_workload, before, run)
    return [found[key] for key in sorted(found) if found[key].after or not _is_scaled_to_zero(reader, key)]


def _poll_until_scheduled(
    reader: KubeReader, evicted_by_workload: Mapping[ApplicationKey, Pod], before: _ByWorkload, run: StepContext
) -> dict[ApplicationKey, _WorkloadPods]:
    """Read each workload's pods. Those without any pod on a node get a moment to create and schedule one."""
    found: dict[ApplicationKey, _WorkloadPods] = {}
    to_read = set(evicted_by_workload)
    deadline = run.clock.now() + SCHEDULING_TIMEOUT_S
    while to_read:
        pods = pods_in_namespaces(reader, {key.namespace for key in to_read})
        after = _group_by_workload(pod for pod in pods if pod.deleting_since is None and not pod.finished)
        for key in to_read:
            found[key] = _WorkloadPods(
                name=f"{key.namespace}/{key.name}",
                evicted=evicted_by_workload[key],
                ready_before=before[key],
                after=after[key],
            )
        to_read = {key for key in to_read if found[key].awaits_scheduling}
        if not to_read or run.clock.now() >= deadline or run.is_stop_requested():
            break
        run.clock.sleep(_POLL_INTERVAL_S)
    return found


def _without_replacements(serving: Sequence[Pod]) -> Sequence[Pod]:
    """Return the pods that served before any move. After a killed drain, a pod and its replacement both serve."""
    records = [pod.move_record for pod in serving if pod.move_record]
    if not records:
        return serving
    recorded_count = max(record.serving for record in records)
    original_count = max(recorded_count, len(serving) - len(records))  # the workload may have been scaled up since
    replacements_last = sorted(serving, key=lambda pod: (pod.move_record is None, pod.ready_since or 0.0))
    return replacements_last[:original_count]


def _is_scaled_to_zero(reader: KubeReader, workload: ApplicationKey) -> bool:
    if workload.kind != "Deployment":
        return False
    try:
        return any(each.name == workload.name and each.replicas == 0 for each in reader.deployments(workload.namespace))
    except ApiError:
        return False


def _group_by_workload(pods: Iterable[Pod]) -> _ByWorkload:
    """Group the pods. A workload without pods maps to an empty list."""
    found = defaultdict(list)
    for pod in pods:
        found[workload_key_of(pod)].append(pod)
    return found


def _why_not_ready(reader: KubeReader, workload: _WorkloadPods, stuck: Sequence[Pod]) -> str:
    """Describe why the pods do not become ready, or why there are none."""
    if not stuck:
        what = "it has no pods"
    elif scheduled := [pod for pod in stuck if pod.node]:
        what = f"{count(len(scheduled), 'pod')} cannot start ({scheduled[0].waiting_reason or 'crashing'})"
    elif unschedulable := [pod for pod in stuck if delay_of_pod(pod) is DelayReason.NO_NODE]:
        what = f"{count(len(unschedulable), 'pod')} cannot be scheduled"
        stuck = unschedulable
    else:
        what = f"the scheduler has not placed {count(len(stuck), 'pod')} yet"
    causes = find_causes(reader, stuck, [workload.evicted])
    return f"{what}: {shorten(causes[0].message, MAX_MESSAGE_LENGTH)}" if causes else what


def _describe_lost_zones(workload: _WorkloadPods, zones: Mapping[str, str], start: DrainStart) -> str | None:
    """Describe the zones that the workload has lost, unless pending pods may still return to them."""
    scheduled = [pod for pod in workload.after if pod.node]
    if not all(pod.node in zones for pod in scheduled):  # a new node may be in any zone
        return None
    originals = (pod for pod in workload.ready_before if pod.created <= start.newest_pod_created)
    before = {zones[pod.node] for pod in originals if pod.node in zones}
    after = {zones[pod.node] for pod in scheduled}
    is_placement_final = len(scheduled) >= len(workload.ready_before) or workload.stuck
    runs_in_fewer_zones = 0 < len(after) < len(before)
    if not (is_placement_final and runs_in_fewer_zones):
        return None
    lost = ", ".join(sorted(before - after))
    return f"{workload.name} runs in {count(len(after), 'zone')} instead of {len(before)}: it has no pod in {lost}"
