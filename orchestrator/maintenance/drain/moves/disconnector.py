"""Take the pods of one node out of their Services, as a part of the loop in `drain.eviction_loop`."""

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
from orchestrator.maintenance.drain.moves import connections
from orchestrator.maintenance.drain_rules.moved_pods import lost_service_labels, record_of_move, workload_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from orchestrator.engine.actions import StepContext
    from orchestrator.engine.parallel import Workers
    from orchestrator.kube.model import MoveRecord, Pod
    from orchestrator.kube.protocols import EvictionAnswer, KubeWriter
    from orchestrator.maintenance.drain.eviction_queue import EvictionQueue
    from orchestrator.maintenance.drain.moves.queue import MoveQueue
    from orchestrator.maintenance.drain_rules.handling import Handling

#: What a drain does without if the labels of Services may not be changed.
_DISCONNECTS = "removing pods from their Services before eviction"
_PDB_BELOW = TryLater("its PDB has lost another pod and no longer allows the eviction", retry_after_s=0.0)


@dataclass(slots=True)
class _Leaver:
    """A pod whose Service labels are changed."""

    pod: Pod
    record: MoveRecord  # the one that it gets with its labels
    labels: Mapping[str, str]
    pause_s: float
    left_at: float
    evict_at: float | None = None  # None while an EndpointSlice may list it; infinity once it is being evicted


class Disconnector:
    """Changes the Service labels of pods, waits for the EndpointSlices and the pause, and restores the labels."""

    def __init__(
        self,
        writer: KubeWriter,
        run: StepContext,
        workers: Workers,  # send the requests
        evictions: EvictionQueue,
        moves: MoveQueue,
        handlings: Mapping[str, Handling],  # by UID
        *,
        answered: Callable[[Pod, EvictionAnswer], None],  # gets the answer for a pod that may not be evicted yet
        ends_at: float,  # no pause lasts longer
    ) -> None:
        self._writer = writer
        self._run = run
        self._clock = run.clock
        self._workers = workers
        self._evictions = evictions
        self._moves = moves
        self._handlings = handlings
        self._answered = answered
        self._ends_at = ends_at
        self._expected: set[str] = set()  # UIDs of the pods for which `prepare` comes before the eviction
        self._leavers: dict[str, _Leaver] = {}  # by UID
        self._read_at: dict[str, float] = defaultdict(float)  # when to read the EndpointSlices of a namespace
        self._evictable: set[str] = set()  # Deployments for which a dry run of an eviction has passed
        self._refused: set[str] = set()  # Deployments whose pods may not leave their Services
        self.begun = False  # a pod may have left its Services

    def expect(self, pod: Pod) -> None:
        """Record that the pod has to be prepared for its eviction, if it is in a Service."""
        if self._handlings[pod.uid].in_service:
            self._expected.add(pod.uid)

    def skip(self, pod: Pod) -> None:
        """Record that the pod needs no preparation any more."""
        self._expected.discard(pod.uid)

    def expects(self, pod: Pod) -> bool:
        """Return whether `prepare` comes before the eviction of the pod."""
        return pod.uid in self._expected

    def prepare(self, pod: Pod, timeout_s: float, evict: Callable[[Pod], None]) -> None:
        """Wait until the replacement gets connections, and take the pod out of its Services if that is safe.

        `evict` is called next, or `due` yields the pod after its pause. A pod without these labels counts for no PDB
        and may escape a webhook, so a dry run of the eviction has to succeed first.
        """
        handling, workload, others = self._handlings[pod.uid], workload_of(pod), self._moves.ready(pod)
        record = record_of_move(pod, self._moves.serving(pod), self._run.run, self._clock.wall())
        may_leave = self._clock.now() < self._ends_at and workload not in self._refused
        labels = handling.service_labels if may_leave or lost_service_labels(pod) else {}
        has_budget = bool(self._evictions.budgets_covering(pod))
        asks = not self._run.step.params.disable_eviction and (has_budget or workload not in self._evictable)
        self.begun |= bool(labels)

        def evict_with_labels(refusal: str = "") -> None:
            if refusal and workload not in self._refused:
                self._refused.add(workload)
                self._run.emit("drain.degraded", level="warning", what=_DISCONNECTS, why=refusal)
            self.skip(pod)
            evict(pod)

        def disconnect() -> Callable[[], None]:
            if handling.moves_first and others:
                connections.await_connected(self._writer, others, self._clock, self._ends_at)
            if not labels:
                return evict_with_labels
            answer = self._writer.would_evict(pod, grace_s=None, timeout_s=timeout_s) if asks else Evicted()
            if not isinstance(answer, Evicted):
                return partial(self._answered, pod, answer)
            try:
                there = connections.leave(self._writer, pod, record, labels, others if has_budget else ())
            except ApiError as err:
                if not is_refusal(err):
                    raise
                return partial(evict_with_labels, describe_error(err))
            return partial(self._left, pod, record) if there else partial(self._answered, pod, Gone())

        self._workers.submit(pod.key, disconnect)

    def _left(self, pod: Pod, record: MoveRecord) -> None:
        handling = self._handlings[pod.uid]
        pause_s = connections.quiet_s(handling, self._moves.rounds(pod))
        self._leavers[pod.uid] = _Leaver(pod, record, handling.service_labels, pause_s, self._clock.now())
        self._evictable.add(workload_of(pod))
        self.skip(pod)
        self._evictions.quiet(pod.uid)

    def due(self, now: float) -> Iterator[Pod]:
        """Yield the pods whose pause is over, each once.

        The API server cannot check the PDB of such a pod. If that has too few pods by now, the pod serves again.
        """
        for namespace in self._listed():
            if self._read_at[namespace] <= now:
                self._read_endpoints(namespace)
        for leaver in tuple(self._leavers.values()):
            if self._due_at(leaver) > now:
                continue
            leaver.evict_at, pod = math.inf, leaver.pod
            if all(budget.healthy >= budget.needed for budget in self._evictions.budgets_covering(pod)):
                yield pod
            else:
                self._workers.submit(pod.key, partial(self.restore_then, pod, partial(self._answered, pod, _PDB_BELOW)))

    def next_at(self) -> float | None:
        """Return when `due` has something to do; None if it has not."""
        times = (*map(self._due_at, tuple(self._leavers.values())), *(self._read_at[each] for each in self._listed()))
        return min((at for at in times if at < math.inf), default=None)

    def is_out(self, pod: Pod) -> bool:
        """Return whether the labels of the pod have yet to be restored."""
        return pod.uid in self._leavers

    def restore(self, pod: Pod) -> None:
        """Restore the labels of the pod, if they were changed. Sends a request, so call it in a worker."""
        if leaver := self._leavers.pop(pod.uid, None):
            with suppress(ApiError):  # the pod's record has them, for `resume` and `undo`
                connections.restore(self._writer, leaver.pod, leaver.record, leaver.labels)

    def restore_then(self, pod: Pod, then: Callable[[], None]) -> Callable[[], None]:
        """Restore the labels as a task of its own, whose result is `then`."""
        self.restore(pod)
        return then

    def _due_at(self, leaver: _Leaver) -> float:
        if leaver.evict_at == math.inf:
            return math.inf
        unconfirmed = leaver.left_at + connections.RETRY_TIMEOUT_S + leaver.pause_s
        return min(self._ends_at, unconfirmed if leaver.evict_at is None else leaver.evict_at)

    def _listed(self) -> set[str]:
        """Return the namespaces with pods that an EndpointSlice may still list."""
        return {each.pod.namespace for each in tuple(self._leavers.values()) if each.evict_at is None}

    def _read_endpoints(self, namespace: str) -> None:
        """Read the EndpointSlices once for all pods of the namespace."""
        self._read_at[namespace] = math.inf

        def read() -> Callable[[], None]:
            try:
                connected = self._writer.connected_pods(namespace)
            except ApiError:  # without them, the pause has to be enough
                connected = frozenset()
            return lambda: self._endpoints_read(namespace, connected)

        self._workers.submit("look", read)

    def _endpoints_read(self, namespace: str, connected: frozenset[str]) -> None:
        now = self._clock.now()
        self._read_at[namespace] = now + connections.POLL_S
        for uid, leaver in tuple(self._leavers.items()):
            if leaver.pod.namespace == namespace and leaver.evict_at is None and uid not in connected:
                leaver.evict_at = now + leaver.pause_s
