"""The queue of evictions of one node: which pod is next, when, and what each pod waits for. Pure.

`drain.eviction_loop` reports events and the time to the queue, and sends the evictions that the queue returns.

An allowance is how many pods may be evicted now: a PDB's `disruptionsAllowed`, or our equivalent for a workload without
a PDB. The queue tracks allowances, so the API server rarely refuses an eviction (429), and the next pod is evicted as
soon as possible. A workload's allowance comes from a list of the pods in its namespace (`pop_due_namespaces`), and then
from a watch if pods have to wait for replacements.

A PDB's status lags behind, so each eviction *reserves* one of its allowed disruptions. The reservation normally ends
when the PDB lists the pod in `disruptedPods` (`PdbAllowance.update`). The queue releases it itself if that will not
happen: the eviction was refused, the pod is gone, or it no longer matches the PDB.

An allowance may be stale, so an eviction is eventually tried even if the allowance is used up.

To *move* a pod is to detach it from its ReplicaSet, so that its replacement starts before the eviction.
"""

from __future__ import annotations

import heapq
import itertools
import math
from collections import defaultdict, deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import TYPE_CHECKING, NamedTuple, Protocol

from orchestrator.kube.protocols import BudgetExhausted, Denied, Evicted, EvictionAnswer, Gone, TryLater
from orchestrator.maintenance.drain.accounts import (
    TRY_ANYWAY_S,
    Allowance,
    PdbAllowance,
    ReplacementWaits,
    WorkloadAllowance,
    workload_allowances,
)
from orchestrator.maintenance.drain.rules.budgets import ALLOW_UNHEALTHY, ONE_BUDGET, OVERLAP_S
from orchestrator.maintenance.drain.rules.filters import describe_finalizers, is_overdue, is_stuck_on_finalizers
from orchestrator.maintenance.drain.rules.moved_pods import deployment_of, is_serving, original_labels
from orchestrator.maintenance.drain.waits import (
    WAITING_FOR,
    WAITING_FOR_MOVES,
    WAITING_FOR_POD_LIST,
    WAITING_FOR_RESPONSE,
    WAITING_FOR_TURN,
    WaitKind,
    waiting_for_new_pod,
)

if TYPE_CHECKING:
    from orchestrator.kube.model import Budget, Pod, PodChange

#: The first pause after a temporary failure, in seconds. The pause doubles up to `RETRY_MAX_S`.
RETRY_FIRST_S = 0.5
#: kubectl always pauses for this long.
RETRY_MAX_S = 5.0


#: The keys of the allowances that must permit a pod's eviction. Pods with the same ones share a queue.
QueueKey = tuple[str, ...]


class State(StrEnum):
    """The progress of one pod."""

    # Held back, until `EvictionQueue.release`:
    MOVING = "moving"  # is detached from its ReplicaSet, and serves until its replacement is ready
    AWAITING_SURGE = "awaiting-surge"  # waits until maxSurge lets it leave its Services
    AWAITING_MOVES = "awaiting-moves"  # its workload will be down, and the moves' new pods may need it

    # On its way off the node:
    QUEUED = "queued"  # waits for its allowances, for a free slot or for a retry
    EVICTING = "evicting"  # its eviction is being prepared or sent
    REQUESTED = "requested"  # has an EvictionRequest, and waits for its responders
    DISCONNECTED = "disconnected"  # out of its Services, until its last requests are answered
    TERMINATING = "terminating"

    # Finished:
    GONE = "gone"
    DENIED = "denied"
    KEPT = "kept"  # not evicted, because a replacement fails


_HELD_BACK = (State.MOVING, State.AWAITING_SURGE, State.AWAITING_MOVES)
_EVICTION_NOT_STARTED = (*_HELD_BACK, State.QUEUED, State.KEPT)
_AWAITING_ANSWER = (State.EVICTING, State.DISCONNECTED, State.REQUESTED)
_NO_LONGER_WAITING = (State.TERMINATING, State.GONE, State.DENIED, State.KEPT)


@dataclass(slots=True, eq=False)
class _Item:
    """A pod to evict."""

    pod: Pod
    state: State
    since: float  # when its current wait began
    workload: WorkloadAllowance | None  # makes it wait for replacements although it has no PDB
    allowance_keys: tuple[str, ...] = ()  # of all PDBs and workloads that cover the pod
    queue_key: QueueKey = ()  # the queue that it was last put into
    tries: int = 0
    tried_at: float = 0.0  # when its latest eviction began
    waited_for_replacement: bool = False  # before its latest eviction
    why: str = ""
    remedy: str = ""
    overlapping_since: float | None = None  # since when it is refused because several PDBs cover it
    budgets_at_eviction: tuple[Budget, ...] = ()  # its PDBs as they were when its eviction began

    def required_allowances(self) -> QueueKey:
        """Return the keys of the allowances that must permit its eviction now. They select its queue."""
        # Source: `eviction.go`: pending, finished and terminating pods bypass PDBs; pods that are not ready go when the
        # PDB is met, whatever it allows.
        return self.allowance_keys if is_serving(self.pod) else ()

    def report_readiness(self) -> None:
        """Tell the workload whether this pod is ready and still queued. Call it after each change of pod or state."""
        if self.workload is None:
            return
        if self.state is State.QUEUED and self.pod.ready and self.pod.deleting_since is None:
            self.workload.ready_on_node.add(self.pod.uid)
        else:
            self.workload.ready_on_node.discard(self.pod.uid)
        if self.workload.turns:
            is_leaving = self.state in (*_AWAITING_ANSWER, State.TERMINATING)
            self.workload.turns.record(self.pod, is_leaving=is_leaving, is_gone=self.state is State.GONE)


@dataclass(frozen=True, slots=True)
class Waiting:
    """Pods that wait for the same thing."""

    why: str  # the text for messages
    budget: str  # `namespace/name` of the PDB that they wait for, or ""
    pods: tuple[str, ...]
    since: float  # when the first pod began to wait, possibly for something else
    kind: WaitKind
    unready: tuple[Pod, ...] = ()  # unready replacements, if the pods do not wait for a PDB
    workload_key: str = ""  # of the workload without a PDB whose replacements they wait for, or ""
    remedy: str = ""  # what would unblock them, or ""
    until: float = math.inf  # when they are evicted even without a replacement


class _Retry(NamedTuple):
    at: float
    sequence: int  # breaks ties, because items cannot be compared
    item: _Item


class Denial(NamedTuple):
    """A pod that the API server refuses to evict."""

    pod: str  # its key
    why: str
    remedy: str


@dataclass(frozen=True, slots=True)
class Progress:
    """The progress of a drain."""

    total: int  # the number of pods to evict
    gone: int  # the number of pods that are gone
    terminating: tuple[str, ...]
    grace_ends_at: float | None  # the wall-clock time at which the last grace period ends; None without one
    waiting: tuple[Waiting, ...]  # what the other pods wait for
    denied: tuple[Denial, ...]

    @property
    def left(self) -> int:
        """The number of pods that are not gone."""
        return self.total - self.gone


class QueueView(Protocol):
    """The read-only methods of `EvictionQueue`, for the other parts of a drain."""

    def pods_in(self, state: State) -> list[Pod]:
        """Return the pods in this state."""

    def releasable_deferred_pods(self) -> list[Pod]:
        """Return the pods in `AWAITING_MOVES`, once the moves are over."""

    def progress(self) -> Progress:
        """Return the progress."""

    def budget(self, key: str) -> Budget | None:
        """Return the latest state of a PDB."""

    def budgets_covering(self, pod: Pod) -> tuple[Budget, ...]:
        """Return the PDBs of a pod."""

    def granted_at(self, key: str) -> float:
        """Return when a PDB last allowed an eviction."""


class EvictionQueue:
    """The evictions of one node. `now` is always on the same clock."""

    def __init__(
        self,
        pods: Iterable[Pod],
        *,
        budgets: Iterable[Budget],  # all PDBs; empty if the drain ignores PDBs
        parallel: int,  # the largest number of concurrent evictions
        evict_terminating: bool = False,  # also evict pods that are terminating, to change their grace period
        skip_wait_s: int = 0,  # do not wait for pods whose grace period ended longer ago than this; 0 waits for all
        replacing: ReplacementWaits | None = None,
        initial_states: Mapping[str, State] | None = None,  # by UID, for the pods that stay until `release`
        now: float,
    ) -> None:
        pods = tuple(pods)
        self._items: dict[str, _Item] = {}  # by UID
        self._count = dict.fromkeys(State, 0)
        self._queues: dict[QueueKey, deque[_Item]] = {}
        self._queues_that_waited: set[QueueKey] = set()  # for a replacement
        self._retries: list[_Retry] = []  # a heap, the earliest first
        self._sequence = itertools.count()
        self._finalizing: dict[str, _Item] = {}  # terminated pods with finalizers, by UID

        self._budgets = {budget.key: PdbAllowance(budget) for budget in budgets}
        self._workloads = workload_allowances(pods, self._budgets.values(), replacing or ReplacementWaits(), now)
        self._read_namespace_at = {allowance.identity.namespace: now for allowance in self._workloads.values()}
        self._unreplaced: list[WorkloadAllowance] = []  # those that gave up waiting for replacements

        self._max_parallel = parallel
        self._current_parallel = parallel  # lower while the API server is overloaded
        self._evict_terminating = evict_terminating
        self._skip_wait_s = skip_wait_s
        self._held_back_states = initial_states or {}

        self.wants_budgets = False  # an unknown PDB refused an eviction, so the caller has to watch PDBs
        self.needs_cluster_wide_watch = State.MOVING in self._held_back_states.values()  # for replacements
        self.starting_replacements: tuple[Pod, ...] = ()  # what the moving pods wait for; the caller sets it
        self.last_delayed_at = now  # the last eviction that the drain itself, and not a PDB, has delayed
        for pod in pods:
            self._add(pod, now)

    def _add(self, pod: Pod, now: float) -> None:
        if pod.deleting_since is not None and not self._evict_terminating:
            state = State.TERMINATING
        else:
            state = self._held_back_states.get(pod.uid, State.QUEUED)
        workload = next((allowance for allowance in self._workloads.values() if allowance.covers(pod)), None)
        item = _Item(pod, state, now, workload)
        self._items[pod.uid] = item
        self._count[state] += 1
        item.report_readiness()
        self._track_finalizers(item)
        if state is State.QUEUED:
            self._enqueue(item)

    def release(self, uid: str, now: float, *, has_waited: bool = False) -> None:
        """Evict a pod that was held back, as soon as its PDB allows it."""
        item = self._items[uid]
        if item.state in _HELD_BACK:
            if has_waited:
                item.workload = None  # so that it does not wait for a replacement a second time
            self._set_state(item, State.QUEUED, restart_wait_at=now)
            self._enqueue(item)

    def keep(self, uid: str) -> None:
        """Do not evict a pod that was held back for its own move, or for those of others."""
        if self._items[uid].state in (State.MOVING, State.AWAITING_MOVES):
            self._set_state(self._items[uid], State.KEPT)

    def releasable_deferred_pods(self) -> list[Pod]:
        """Return the pods in `AWAITING_MOVES`, once the moves are over. Each needs `release` or `keep`."""
        return [] if self._count[State.MOVING] else self.pods_in(State.AWAITING_MOVES)

    def pods_in(self, state: State) -> list[Pod]:
        """Return the latest versions of the pods that are in this state."""
        return [item.pod for item in self._items.values() if item.state is state] if self._count[state] else []

    def waited_for_replacement(self, pod: Pod) -> bool:
        """Return whether the pod had to wait for its PDB or its workload, until a new pod became ready."""
        return self._items[pod.uid].waited_for_replacement

    def budgets_covering(self, pod: Pod) -> tuple[Budget, ...]:
        """Return the latest state of the PDBs that covered a pod when it was queued."""
        return tuple(allowance.budget for allowance in self._budgets_of(self._items[pod.uid].allowance_keys))

    def left_services(self, uid: str) -> None:
        """Record that a pod has left its Services, and is evicted soon. It does not count toward `parallel`."""
        if self._items[uid].state is State.EVICTING:
            self._set_state(self._items[uid], State.DISCONNECTED)

    def eviction_request_created(self, uid: str, now: float) -> None:
        """Record that a pod has an EvictionRequest. Its allowances count it as evicted, unless `answered` says no."""
        item = self._items[uid]
        if item.state in (State.EVICTING, State.DISCONNECTED):
            item.why = ""
            state = State.REQUESTED if item.pod.deleting_since is None else State.TERMINATING
            self._set_state(item, state, restart_wait_at=now)

    def set_wait_reason(self, uid: str, why: str) -> None:
        """Record what a pod with an EvictionRequest waits for."""
        self._items[uid].why = why

    def pop_due(self, now: float) -> Iterator[Pod]:
        """Yield the pods to evict now. The caller reports each result with `answered`."""
        while self._retries and self._retries[0].at <= now:
            self._enqueue(heapq.heappop(self._retries).item)
        for queue_key, queue in tuple(self._queues.items()):
            while queue and self._count[State.EVICTING] < self._current_parallel:
                if queue[0].state is not State.QUEUED:  # it was deleted while it waited
                    queue.popleft()
                    continue
                may_evict = self._try_acquire(queue_key, now)
                if not may_evict:
                    break
                item = queue.popleft()
                self._mark_evicting(item, queue_key, now)
                yield item.pod

    def _try_acquire(self, queue_key: QueueKey, now: float) -> bool:
        """Return True if the next pod of a queue may be evicted. Otherwise, begin or continue its wait."""
        exhausted = [allowance for allowance in map(self._allowance, queue_key) if not allowance.allows_eviction()]
        if not exhausted:
            return True
        wait_deadlines = [allowance.begin_wait(now) for allowance in exhausted]
        if now < max(wait_deadlines):
            self._record_wait(queue_key, exhausted)
            return False
        self._override_allowances(exhausted, now)
        return True

    def pop_unreplaced(self) -> Iterator[WorkloadAllowance]:
        """Yield the workloads whose last ready pods are evicted without replacements. Each is yielded only once."""
        while self._unreplaced:
            yield self._unreplaced.pop()

    def pop_due_namespaces(self, now: float) -> Iterator[str]:
        """Yield the namespaces whose pods have to be read now. The caller reports them with `namespace_read`."""
        for namespace, at in self._read_namespace_at.items():
            if at <= now:
                self._read_namespace_at[namespace] = math.inf  # not again, unless this read fails
                yield namespace

    def namespace_read(self, namespace: str, pods: Iterable[Pod] | None, now: float) -> None:
        """Record all pods of `namespace`; None if the request failed."""
        if pods is None:
            self._read_namespace_at[namespace] = now + RETRY_MAX_S
            return
        seen = tuple(pods)
        for workload in self._workloads.values():
            if workload.identity.namespace == namespace:
                workload.set_pods(seen, now)
                self.needs_cluster_wide_watch |= workload.needs_replacements

    def next_at(self, now: float) -> float | None:
        """Return the time of the next eviction or read; None if only an event can allow one."""
        times = [at for at in self._read_namespace_at.values() if at < math.inf]
        if self._count[State.EVICTING] < self._current_parallel:
            if self._retries:
                times.append(self._retries[0].at)
            times += [self._queue_due_at(key, now) for key, queue in self._queues.items() if queue]
        return max(now, min(times)) if times else None

    def _queue_due_at(self, queue_key: QueueKey, now: float) -> float:
        """Return when the last wait of a queue expires; `now` if it waits for nothing."""
        deadlines = (self._allowance(key).try_anyway_at for key in queue_key)
        return max((at for at in deadlines if at is not None), default=now)

    @property
    def is_evicting(self) -> bool:
        """Whether evictions are in progress."""
        return self._count[State.EVICTING] + self._count[State.DISCONNECTED] > 0

    @property
    def finished(self) -> bool:
        """Whether every pod is gone, denied or kept."""
        return self._count[State.GONE] + self._count[State.DENIED] + self._count[State.KEPT] == len(self._items)

    @property
    def only_terminating(self) -> bool:
        """Whether all pods that are left have been evicted."""
        return self._count[State.GONE] + self._count[State.TERMINATING] == len(self._items)

    def api_call_failed(self, key: str) -> None:
        """Stop waiting for the answer about a pod. It is not retried, because the error ends the drain."""
        for item in self._items.values():
            if item.pod.key == key and item.state in (State.EVICTING, State.DISCONNECTED):
                self._set_state(item, State.QUEUED)

    def answered(self, uid: str, answer: EvictionAnswer, now: float) -> None:
        """Record the API server's answer to an eviction."""
        item = self._items[uid]
        # Only an accepted eviction uses up the PDB. That also holds if the watch has changed the state meanwhile.
        if not isinstance(answer, Evicted):
            self._release_pdb_reservation(item)
        if item.state not in _AWAITING_ANSWER:
            return
        match answer:
            case Evicted():
                self._current_parallel = min(self._max_parallel, self._current_parallel + 1)
                self._on_evicted(item, now)
            case Gone():
                self._set_state(item, State.GONE, restart_wait_at=now)
            case BudgetExhausted():
                self._on_budget_exhausted(item, answer, now)
            case TryLater():
                self._on_try_later(item, answer, now)
            case Denied():  # pragma: no branch  no other answer is left
                item.why = answer.why
                item.remedy = answer.remedy
                self._set_state(item, State.DENIED, restart_wait_at=now)

    def pod_changed(self, change: PodChange, now: float) -> bool:
        """Record a change of a pod. Return True if a pod of this queue is gone."""
        item = self._items.get(change.pod.uid)
        if item is None or item.state is State.GONE:
            self._on_other_pod_changed(change, now)
            return False
        item.pod = change.pod
        item.report_readiness()
        self._track_finalizers(item)
        if change.gone:
            self._release_pdb_reservation(item)
            self._set_state(item, State.GONE, restart_wait_at=now)
        else:
            self._on_own_pod_updated(item, now)
        return change.gone

    def _on_other_pod_changed(self, change: PodChange, now: float) -> None:
        """Tell the workloads about a pod that this queue does not evict: it may be a replacement."""
        for workload in self._workloads.values():
            workload.pod_changed(change.pod, now, gone=change.gone)

    def _on_own_pod_updated(self, item: _Item, now: float) -> None:
        is_terminating = item.pod.deleting_since is not None
        if is_terminating and item.state in (State.REQUESTED, State.DISCONNECTED):
            self._on_evicted(item, now)
        elif is_terminating and item.state in _EVICTION_NOT_STARTED and not self._evict_terminating:
            self._set_state(item, State.TERMINATING, restart_wait_at=now)  # somebody else has deleted it
        elif item.state is State.QUEUED:
            if item.pod.ready:
                item.remedy = ""  # the hint about unhealthy pods no longer applies
            self._requeue(item)

    def budget_changed(self, budget: Budget) -> None:
        """Record a change of a PDB."""
        allowance = self._budgets.get(budget.key)
        if allowance is None or allowance.budget.selector != budget.selector:
            # The PDB may cover different pods now, so all are sorted into queues again.
            self._budgets[budget.key] = PdbAllowance(budget)
            queued = [item for queue in self._queues.values() for item in queue]
            self._queues = {}
            for item in queued:
                self._enqueue(item)
        else:
            allowance.update(budget)

    def expire_overdue(self, wall: float) -> dict[str, str]:
        """Stop waiting for terminated pods that finalizers keep and, with `skip_wait_s`, for overdue pods.

        Return key -> explanation for the pods with finalizers.
        """
        stuck = {}
        for uid, item in tuple(self._finalizing.items()):
            if item.state is State.TERMINATING and is_stuck_on_finalizers(item.pod, wall):
                del self._finalizing[uid]
                stuck[item.pod.key] = describe_finalizers(item.pod)
                self._release_pdb_reservation(item)
                self._set_state(item, State.GONE)
        for item in self._items.values():
            if item.state is State.TERMINATING and is_overdue(item.pod, self._skip_wait_s, wall):
                self._release_pdb_reservation(item)
                self._set_state(item, State.GONE)
        return stuck

    def progress(self) -> Progress:
        """Return the progress."""
        leaving = self.pods_in(State.TERMINATING)
        denied = [item for item in self._items.values() if item.state is State.DENIED]
        ends = [pod.deleting_since + pod.deletion_grace_s for pod in leaving if pod.deleting_since is not None]
        describer = _WaitDescriber(self._items.values(), self._budgets, self._workloads, self.starting_replacements)
        return Progress(
            total=len(self._items),
            gone=self._count[State.GONE],
            terminating=tuple(pod.key for pod in leaving),
            grace_ends_at=max(ends, default=None),
            waiting=describer.groups(),
            denied=tuple(Denial(item.pod.key, item.why, item.remedy) for item in denied),
        )

    def budget(self, key: str) -> Budget | None:
        """Return the latest state of a PDB."""
        allowance = self._budgets.get(key)
        return allowance.budget if allowance else None

    def granted_at(self, key: str) -> float:
        """Return when a PDB last allowed an eviction; minus infinity if never."""
        allowance = self._budgets.get(key)
        return allowance.granted_at if allowance else -math.inf

    def _allowance(self, key: str) -> PdbAllowance | WorkloadAllowance:
        return self._budgets.get(key) or self._workloads[key]

    def _budgets_of(self, keys: Iterable[str]) -> Iterator[PdbAllowance]:
        return (self._budgets[key] for key in keys if key in self._budgets)

    def _enqueue(self, item: _Item) -> None:
        # Match PDBs against the labels that the pod had before its move.
        pod = replace(item.pod, labels=original_labels(item.pod)) if item.pod.move_record else item.pod
        item.allowance_keys = tuple(key for key, allowance in self._budgets.items() if allowance.budget.covers(pod))
        if item.workload:
            item.allowance_keys += (item.workload.key,)
        item.queue_key = item.required_allowances()
        self._queues.setdefault(item.queue_key, deque()).append(item)

    def _requeue(self, item: _Item) -> None:
        """Move an item to the right queue after a change. One that awaits a retry is queued when that is due."""
        queue = self._queues.get(item.queue_key, deque())
        if item.required_allowances() != item.queue_key and item in queue:
            queue.remove(item)
            self._enqueue(item)

    def _track_finalizers(self, item: _Item) -> None:
        only_finalizers_remain = item.pod.held_by_finalizers_s(now=0.0) is not None  # for how long does not matter here
        if only_finalizers_remain:
            self._finalizing[item.pod.uid] = item

    def _set_state(self, item: _Item, state: State, *, restart_wait_at: float | None = None) -> None:
        self._count[item.state] -= 1
        self._count[state] += 1
        item.state = state
        item.report_readiness()
        if restart_wait_at is not None:
            item.since = restart_wait_at

    def _override_allowances(self, exhausted: Iterable[Allowance], now: float) -> None:
        """Record that an eviction is tried although these allowances are used up, because their wait is over."""
        for allowance in exhausted:
            allowance.on_wait_expired(now)
            if isinstance(allowance, WorkloadAllowance):
                self._unreplaced.append(allowance)

    def _mark_evicting(self, item: _Item, queue_key: QueueKey, now: float) -> None:
        self._set_state(item, State.EVICTING)
        item.tried_at = now
        item.tries += 1
        item.waited_for_replacement = queue_key in self._queues_that_waited
        item.budgets_at_eviction = self.budgets_covering(item.pod)
        self._reserve_pdb_disruption(item, queue_key)

    def _record_wait(self, queue_key: QueueKey, exhausted: list[PdbAllowance | WorkloadAllowance]) -> None:
        for allowance in exhausted:
            if isinstance(allowance, PdbAllowance):
                self._queues_that_waited.add(queue_key)
            elif allowance.needs_replacements:  # otherwise its namespace is being read
                self._queues_that_waited.add(queue_key)
                self.needs_cluster_wide_watch = True

    def _reserve_pdb_disruption(self, item: _Item, queue_key: QueueKey) -> None:
        for allowance in self._budgets_of(queue_key):
            allowance.in_flight.add(item.pod.name)

    def _release_pdb_reservation(self, item: _Item) -> None:
        """Stop subtracting the pod from what its PDBs allow."""
        for allowance in self._budgets_of(item.allowance_keys):
            allowance.uncount(item.pod.name)

    def _on_evicted(self, item: _Item, now: float) -> None:
        # A disconnected pod no longer matches its PDB's selector, so it never appears in `disruptedPods`.
        # Instead, take any update of the PDB as the sign that its status no longer counts the pod.
        if item.state is State.DISCONNECTED and self._pdb_changed_since_eviction_began(item):
            self._release_pdb_reservation(item)
        for allowance in self._budgets_of(item.allowance_keys):
            allowance.granted_at = now
        is_paced_by_drain = item.workload is not None or item.pod.uid in self._held_back_states
        if is_paced_by_drain:
            self.last_delayed_at = now
        self._set_state(item, State.TERMINATING, restart_wait_at=now)

    def _pdb_changed_since_eviction_began(self, item: _Item) -> bool:
        return item.budgets_at_eviction != self.budgets_covering(item.pod)

    def _on_budget_exhausted(self, item: _Item, answer: BudgetExhausted, now: float) -> None:
        item.overlapping_since = None
        key = f"{item.pod.namespace}/{answer.budget}"
        allowance = self._budgets.get(key)
        if allowance is None:
            self.wants_budgets = True
        else:
            allowance.has_refused = True
            allowance.try_anyway_at = now + (answer.retry_after_s or TRY_ANYWAY_S)
        # The server sends Retry-After if the disruption controller has not processed the PDB yet. Without that header,
        # the PDB is simply used up, and the watch reports when it allows an eviction again.
        can_wait_for_pdb_update = answer.retry_after_s is None and key in item.required_allowances()
        if can_wait_for_pdb_update:
            self._set_state(item, State.QUEUED)
            self._enqueue(item)
        else:
            if not item.pod.ready:
                item.remedy = f"PDB {key}: {ALLOW_UNHEALTHY}"
            self._schedule_retry(item, answer.message, answer.retry_after_s, now)

    def _on_try_later(self, item: _Item, answer: TryLater, now: float) -> None:
        why = answer.why
        if answer.overloaded:
            self._current_parallel = max(1, self._current_parallel // 2)
        if answer.overlapping:  # several PDBs cover the pod: retry for a while, in case somebody replaces a PDB
            if item.overlapping_since is None:
                item.overlapping_since = now
            names = ", ".join(allowance.budget.name for allowance in self._budgets_of(item.allowance_keys))
            if names:
                why = f"matched by several PDBs ({names}), so the API server refuses to evict it"
            if now - item.overlapping_since > OVERLAP_S:
                item.why = why
                item.remedy = ONE_BUDGET
                self._set_state(item, State.DENIED, restart_wait_at=now)
                return
        self._schedule_retry(item, why, answer.retry_after_s, now)

    def _schedule_retry(self, item: _Item, why: str, retry_after_s: float | None, now: float) -> None:
        item.why = why
        self._set_state(item, State.QUEUED)
        if retry_after_s is None:
            doublings = min(item.tries - 1, 32)  # a float overflows after 1,023
            retry_after_s = min(RETRY_MAX_S, RETRY_FIRST_S * 2**doublings)
        heapq.heappush(self._retries, _Retry(now + retry_after_s, next(self._sequence), item))


# ---- what pods wait for ----------------------------------------------------------------------------------------------


class _WaitCause(NamedTuple):
    """What a pod waits for."""

    kind: WaitKind
    message: str = ""
    allowance_key: str = ""  # of the allowance that is used up, which has the message


#: What pods wait for in the states that belong to moves.
_MOVE_CAUSES = {
    State.MOVING: _WaitCause(WaitKind.MOVE),
    State.AWAITING_SURGE: _WaitCause(
        WaitKind.SURGE, f"{WAITING_FOR}maxSurge to allow another pod to leave its Services"
    ),
    State.AWAITING_MOVES: _WaitCause(WaitKind.TURN, WAITING_FOR_MOVES),
    State.DISCONNECTED: _WaitCause(WaitKind.CONNECTIONS, f"{WAITING_FOR}in-flight requests to finish"),
}


@dataclass(frozen=True, slots=True)
class _WaitDescriber:
    """Groups the pods of a queue by what they wait for, and describes that. It changes nothing."""

    items: Collection[_Item]
    budgets: Mapping[str, PdbAllowance]
    workloads: Mapping[str, WorkloadAllowance]
    starting_replacements: tuple[Pod, ...]

    def groups(self) -> tuple[Waiting, ...]:
        groups: dict[_WaitCause, list[_Item]] = defaultdict(list)
        for item in self.items:
            if item.state not in _NO_LONGER_WAITING:
                groups[self._wait_cause(item)].append(item)
        return tuple(self._describe_group(cause, items) for cause, items in groups.items())

    def _describe_group(self, cause: _WaitCause, items: list[_Item]) -> Waiting:
        key = cause.allowance_key
        waiting = Waiting(
            self._describe_cause(cause),
            budget=key if key in self.budgets else "",
            pods=tuple(item.pod.key for item in items),
            since=min(item.tried_at if cause.kind is WaitKind.RESPONSE else item.since for item in items),
            kind=cause.kind,
            remedy=next((item.remedy for item in items if item.remedy), ""),
        )
        if allowance := self.workloads.get(key):
            return replace(waiting, workload_key=key, unready=allowance.unready, until=allowance.wait_ends_at)
        if cause.kind is WaitKind.MOVE:
            return replace(waiting, unready=self.starting_replacements)
        return waiting

    def _wait_cause(self, item: _Item) -> _WaitCause:
        if item.state in _MOVE_CAUSES:
            return _MOVE_CAUSES[item.state]
        for key in item.required_allowances():
            allowance = self.budgets.get(key) or self.workloads[key]
            if item.state is State.QUEUED and not allowance.allows_eviction():
                kind = WaitKind.TURN if allowance.why == WAITING_FOR_POD_LIST else WaitKind.REPLACEMENT
                return _WaitCause(WaitKind.PDB if key in self.budgets else kind, allowance_key=key)
        if item.why:
            return _WaitCause(WaitKind.RETRY, item.why)
        if item.state is State.QUEUED:
            return _WaitCause(WaitKind.TURN, WAITING_FOR_TURN)
        return _WaitCause(WaitKind.RESPONSE, WAITING_FOR_RESPONSE)

    def _describe_cause(self, cause: _WaitCause) -> str:
        if cause.kind is WaitKind.MOVE:
            deployments = {deployment_of(pod) for pod in self._pods_in(State.MOVING)}
            return waiting_for_new_pod(sorted(deployments), "the old one")
        if pdb := self.budgets.get(cause.allowance_key):
            return pdb.why + self._describe_aborted_evictions(pdb.budget)
        if cause.allowance_key:
            return self.workloads[cause.allowance_key].why
        return cause.message

    def _describe_aborted_evictions(self, budget: Budget) -> str:
        """Explain pods that a PDB counts as gone though nobody deletes them; "" without such pods."""
        # Source: eviction.go: the server subtracts a pod from its PDB, then deletes the pod. A client that dies in
        # between ends the request. The disruption controller adds the pod again after `DeletionTimeout`, 2 minutes.
        waiting = (pod for pod in self._pods_in(State.QUEUED) if pod.deleting_since is None)
        count = sum(pod.namespace == budget.namespace and pod.name in budget.disrupted for pod in waiting)
        if not count:
            return ""
        evictions = "1 interrupted eviction" if count == 1 else f"{count} interrupted evictions"
        return f"; it still counts {evictions}, which Kubernetes corrects within 2 minutes"

    def _pods_in(self, state: State) -> list[Pod]:
        return [item.pod for item in self.items if item.state is state]
