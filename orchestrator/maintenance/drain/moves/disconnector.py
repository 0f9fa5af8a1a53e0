"""Take the pods of one node out of their Services, as a part of the loop in `drain.eviction_loop`.

A pod is "disconnected" by changing the labels that its Services select. Requests run in workers, which return an event,
or a callback that the loop runs in its own thread.

A pod goes through these stages:

1. `mark_for_disconnect` marks it. It is still in its Services.
2. `disconnect` changes its labels, and `_on_left_services` tracks it as a `_DisconnectedPod`. A pod that must keep its
   labels goes to `_evict_without_relabeling` instead, and skips the other stages.
3. `_on_endpoints_read` finds it in no EndpointSlice, and sets `evict_at` to the end of its pause.
4. `pop_due` yields it for eviction, or reconnects it if its PDB is no longer met. A reconnected pod returns to
   stage 1, but only once.
5. `restore_service_labels` puts its labels back, and stops tracking it.
"""

from __future__ import annotations

import math
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from orchestrator.errors import ApiError, describe_error
from orchestrator.kube.admission import is_refusal
from orchestrator.kube.protocols import Evicted, Gone, TryLater
from orchestrator.maintenance.drain.context import DrainContext
from orchestrator.maintenance.drain.events import (
    Answered,
    EvictionDue,
    LeftServices,
    Notify,
    TaskResult,
)
from orchestrator.maintenance.drain.eviction_queue import QueueView
from orchestrator.maintenance.drain.moves import connections
from orchestrator.maintenance.drain.rules.moved_pods import deployment_key_of, lost_service_labels, record_of_move

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from orchestrator.kube.model import MoveRecord, Pod
    from orchestrator.maintenance.drain.moves.queue import MoveQueue

#: Named in the warning that the drain continues without it, if the API server refuses to relabel pods.
_SKIPPED_FEATURE = "removing pods from their Services before eviction"
_PDB_NO_LONGER_MET = TryLater("its PDB has lost another pod and no longer allows the eviction", retry_after_s=0.0)


@dataclass(slots=True)
class _DisconnectedPod:
    """A pod whose Service labels are changed."""

    pod: Pod
    record: MoveRecord  # stored on the pod when its labels are restored
    labels: Mapping[str, str]
    pause_s: float  # between leaving the EndpointSlices and the eviction, so that open connections can finish
    left_at: float
    evict_at: float | None = None  # None while an EndpointSlice may list it
    is_dispatched: bool = False  # its eviction or its reconnection has begun

    @property
    def awaits_endpoints(self) -> bool:
        """Whether the pod still waits to disappear from the EndpointSlices."""
        return self.evict_at is None and not self.is_dispatched


@dataclass(frozen=True, slots=True)
class _DisconnectTask:
    """What a worker needs from the queues, which only the loop's thread may read."""

    pod: Pod
    ready_siblings: tuple[Pod, ...]
    record: MoveRecord
    labels_to_change: Mapping[str, str]  # empty if the pod has to stay in its Services
    has_budget: bool
    needs_dry_run: bool


class Disconnector:
    """Changes the Service labels of pods, waits for the EndpointSlices and the pause, and restores the labels."""

    def __init__(self, drain: DrainContext, evictions: QueueView, moves: MoveQueue, notify: Notify) -> None:
        self._drain = drain
        self._clock = drain.run.clock
        self._evictions = evictions
        self._moves = moves
        self._notify = notify
        self._marked: set[str] = set()  # UIDs of the pods for which `disconnect` comes before the eviction
        self._disconnected: dict[str, _DisconnectedPod] = {}  # by UID
        self._retried: set[str] = set()  # UIDs of the pods that were reconnected, and marked again
        self._next_read_at: dict[str, float] = defaultdict(float)  # of the EndpointSlices, by namespace
        self._deployments_past_dry_run: set[str] = set()
        self._refused_deployments: set[str] = set()  # the API server refused to relabel their pods
        self.has_relabeled = False  # a pod may have left its Services

    def mark_for_disconnect(self, pod: Pod) -> None:
        """Record that the pod has to leave its Services before its eviction, if it is in any."""
        if self._drain.strategy(pod).in_service:
            self._marked.add(pod.uid)

    def unmark(self, pod: Pod) -> None:
        """Record that the pod needs no `disconnect`, or no longer does."""
        self._marked.discard(pod.uid)

    def needs_disconnect(self, pod: Pod) -> bool:
        """Return whether `disconnect` comes before the eviction of the pod."""
        return pod.uid in self._marked

    def disconnect(self, pod: Pod, timeout_s: float) -> None:
        """Wait until the replacement gets connections, and take the pod out of its Services if that is safe.

        Once the labels that its Services select have changed, PDBs and webhooks may no longer match the pod. So a dry
        run of the eviction has to succeed first.

        `pop_due` yields the pod after a pause. If it has to stay in its Services, it is evicted without one.
        """
        has_budget = bool(self._evictions.budgets_covering(pod))
        task = _DisconnectTask(
            pod,
            ready_siblings=self._moves.ready_siblings(pod),
            record=record_of_move(pod, self._moves.serving_before(pod), self._drain.run.run_id, self._clock.wall()),
            labels_to_change=self._labels_to_change(pod),
            has_budget=has_budget,
            # Without a PDB, one dry run for each Deployment is enough.
            needs_dry_run=has_budget or deployment_key_of(pod) not in self._deployments_past_dry_run,
        )
        if task.labels_to_change:
            self.has_relabeled = True
        self._drain.workers.submit(pod.key, partial(self._disconnect_in_worker, task, timeout_s))

    def _disconnect_in_worker(self, task: _DisconnectTask, timeout_s: float) -> TaskResult:
        """Send the requests. Return the API server's answer to the loop, or the callback with which it continues."""
        drain = self._drain
        pod = task.pod
        if drain.strategy(pod).moves_first and task.ready_siblings:
            connections.await_connected(drain.writer, task.ready_siblings, self._clock, drain.waits_end_at)
        if not task.labels_to_change:
            return partial(self._evict_without_relabeling, pod)
        if task.needs_dry_run and not drain.params.disable_eviction:
            answer = drain.writer.would_evict(pod, grace_s=None, timeout_s=timeout_s)
            if not isinstance(answer, Evicted):
                return Answered(pod, answer)
        return self._leave_services(task)

    def _leave_services(self, task: _DisconnectTask) -> TaskResult:
        # Annotating a sibling makes the disruption controller recount the PDB's pods.
        to_annotate = task.ready_siblings if task.has_budget else ()
        try:
            exists = connections.leave_services(
                self._drain.writer, task.pod, task.record, task.labels_to_change, to_annotate
            )
        except ApiError as err:
            if not is_refusal(err):
                raise
            return partial(self._on_relabel_refused, task.pod, describe_error(err))
        if not exists:
            return Answered(task.pod, Gone())
        return partial(self._on_left_services, task.pod, task.record)

    def _labels_to_change(self, pod: Pod) -> Mapping[str, str]:
        has_time_to_pause = self._clock.now() < self._drain.waits_end_at
        may_leave = has_time_to_pause and deployment_key_of(pod) not in self._refused_deployments
        has_already_left = bool(lost_service_labels(pod))  # as after a killed run
        if may_leave or has_already_left:
            return self._drain.strategy(pod).service_labels
        return {}

    def _on_relabel_refused(self, pod: Pod, why: str) -> None:
        if deployment_key_of(pod) not in self._refused_deployments:
            self._refused_deployments.add(deployment_key_of(pod))
            self._drain.warn_continuing_without(_SKIPPED_FEATURE, why)
        self._evict_without_relabeling(pod)

    def _evict_without_relabeling(self, pod: Pod) -> None:
        self.unmark(pod)
        self._notify(EvictionDue(pod))

    def _on_left_services(self, pod: Pod, record: MoveRecord) -> None:
        strategy = self._drain.strategy(pod)
        pause_s = connections.connection_drain_s(strategy, self._moves.surge_rounds(pod))
        self._disconnected[pod.uid] = _DisconnectedPod(pod, record, strategy.service_labels, pause_s, self._clock.now())
        self._deployments_past_dry_run.add(deployment_key_of(pod))
        self.unmark(pod)
        self._notify(LeftServices(pod))

    def poll_endpoints(self, now: float) -> None:
        """Start the reads of EndpointSlices that are due."""
        for namespace in self._namespaces_awaiting_endpoints():
            if self._next_read_at[namespace] <= now:
                self._read_endpoints(namespace)

    def pop_due(self, now: float) -> Iterator[Pod]:
        """Yield the pods whose pause is over, each once.

        The API server cannot check the PDB of such a pod. So if the PDB is no longer met, reconnect the pod instead.
        """
        for entry in tuple(self._disconnected.values()):
            if self._due_at(entry) > now:
                continue
            entry.is_dispatched = True
            pod = entry.pod
            if all(budget.healthy >= budget.needed for budget in self._evictions.budgets_covering(pod)):
                yield pod
            else:
                self._mark_for_second_attempt(pod)
                self._drain.workers.submit(pod.key, partial(self._reconnect, pod))

    def _mark_for_second_attempt(self, pod: Pod) -> None:
        """Mark a pod that is about to be reconnected. Do so only once, or a flapping PDB would make the drain loop."""
        if pod.uid in self._retried:
            self._drain.warn_continuing_without(
                f"removing {pod.key} from its Services before eviction", "its PDB was no longer met in two attempts"
            )
        else:
            self._retried.add(pod.uid)
            self.mark_for_disconnect(pod)

    def next_at(self) -> float | None:
        """Return when `poll_endpoints` or `pop_due` has something to do; None if neither has."""
        times = [self._due_at(entry) for entry in tuple(self._disconnected.values())]
        times += [self._next_read_at[namespace] for namespace in self._namespaces_awaiting_endpoints()]
        return min((at for at in times if at < math.inf), default=None)

    def is_disconnected(self, pod: Pod) -> bool:
        """Return whether the labels of the pod have yet to be restored."""
        return pod.uid in self._disconnected

    def restore_service_labels(self, pod: Pod) -> None:
        """Restore the labels of the pod, if they were changed. Sends a request, so call it in a worker."""
        if entry := self._disconnected.pop(pod.uid, None):
            with suppress(ApiError):  # the pod's record has them, for `resume` and `undo`
                connections.restore_service_labels(self._drain.writer, entry.pod, entry.record, entry.labels)

    def _reconnect(self, pod: Pod) -> Answered:
        self.restore_service_labels(pod)
        return Answered(pod, _PDB_NO_LONGER_MET)

    def _due_at(self, entry: _DisconnectedPod) -> float:
        if entry.is_dispatched:
            return math.inf
        evict_at = entry.evict_at
        if evict_at is None:  # do not wait forever for the EndpointSlices
            evict_at = entry.left_at + connections.ENDPOINTS_TIMEOUT_S + entry.pause_s
        return min(self._drain.waits_end_at, evict_at)

    def _namespaces_awaiting_endpoints(self) -> set[str]:
        """Return the namespaces with pods that an EndpointSlice may still list."""
        entries = tuple(self._disconnected.values())  # workers remove entries
        return {entry.pod.namespace for entry in entries if entry.awaits_endpoints}

    def _read_endpoints(self, namespace: str) -> None:
        """Read the EndpointSlices once for all pods of the namespace."""
        self._next_read_at[namespace] = math.inf  # until this read has finished

        def read() -> Callable[[], None]:
            try:
                connected = self._drain.writer.ready_endpoint_pod_uids(namespace)
            except ApiError:  # without them, the pause has to be enough
                connected = frozenset()
            return lambda: self._on_endpoints_read(namespace, connected)

        self._drain.workers.submit("read", read)

    def _on_endpoints_read(self, namespace: str, connected: frozenset[str]) -> None:
        now = self._clock.now()
        self._next_read_at[namespace] = now + connections.POLL_S
        for uid, entry in tuple(self._disconnected.items()):
            has_left_endpoints = entry.pod.namespace == namespace and uid not in connected
            if has_left_endpoints and entry.evict_at is None:
                entry.evict_at = now + entry.pause_s
