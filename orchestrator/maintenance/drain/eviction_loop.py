"""The loop that drains a node: send evictions, follow watches, report progress.

`EvictionQueue` decides which pods are next, and only this loop changes it. The other parts read it, and report
`drain.events`. API calls run in threads, and the loop handles their results one by one.

A pod takes these steps; the first and the third only apply to some pods:

1. It is held back until the event `Released`, for one of two reasons:
   - It *moves*: a label change takes it out of its ReplicaSet, so that its replacement starts first.
   - It is *deferred*: its eviction causes downtime, so it waits for the moves of other pods.
   If a replacement fails, the event `Kept` leaves the pod on the node instead.
2. It is queued until its PDB or its workload can spare it.
3. It is disconnected from its Services, also by a label change.
4. It is evicted, through the eviction API or by the `Requester`, which creates an EvictionRequest.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING

from orchestrator.engine.parallel import TaskFailed
from orchestrator.errors import Interrupted, OrchestratorError, describe_error
from orchestrator.kube.model import Budget, Pod, PodChange
from orchestrator.kube.protocols import Evicted, EvictionAnswer, Gone
from orchestrator.maintenance.drain import deferral, events
from orchestrator.maintenance.drain.accounts import ReplacementWaits
from orchestrator.maintenance.drain.context import DrainContext
from orchestrator.maintenance.drain.eviction_queue import EvictionQueue
from orchestrator.maintenance.drain.eviction_requests import Requester, withdraw
from orchestrator.maintenance.drain.moves.give_back import finish_or_revert_moves
from orchestrator.maintenance.drain.moves.mover import Mover
from orchestrator.maintenance.drain.reporter import REPORT_S, Reporter, denial_error
from orchestrator.maintenance.drain.watches import OPTIONAL_WATCHES, Watches

if TYPE_CHECKING:
    from orchestrator.maintenance.drain.rules.classification import ClassifiedPods

#: The timeout of one call to the eviction API. API servers have taken 11 s when many pods share a PDB.
EVICTION_TIMEOUT_S = 30.0
MIN_EVICTION_TIMEOUT_S = 1.0
#: The pause between a replacement becoming ready and the next eviction. kube-proxy may add the replacement a second
#: late, and cannot remove the evicted pod for another second, so it would send connections to a pod that has exited.
#: kubectl waits up to 5 s. Source: kube-proxy's `minSyncPeriod`, and `pkg/proxy/runner/bounded_frequency_runner.go`.
KUBE_PROXY_SYNC_PAUSE_S = 2.5
#: The drain continues with a warning if one of these tasks fails.
_OPTIONAL_TASKS = frozenset({*OPTIONAL_WATCHES, "explain"})


class NodeDrain:
    """The drain of one node in progress."""

    def __init__(self, drain: DrainContext, classified: ClassifiedPods) -> None:
        budgets = () if drain.params.disable_eviction else classified.budgets
        self._drain = drain
        self._queue = _create_queue(drain, budgets)
        self._mover = Mover(drain, self._queue, self._handle_event)
        self._disconnector = self._mover.disconnector
        self._requester = (
            Requester(drain, self._queue, self._handle_event) if classified.uses_eviction_requests else None
        )
        self._reporter = Reporter(drain, self._queue)
        self._watches = Watches(drain, classified.pods)
        if any(budget.covers(pod) for budget in budgets for pod in drain.pods):
            self._watches.watch_budgets()

    def run(self) -> None:
        """Evict all pods that are not kept. After a request to stop, only wait for evictions that were sent."""
        try:
            while not self._queue.finished:
                self._iterate()
            self._finish()
        except OrchestratorError as err:
            if isinstance(err, Interrupted):
                err.add_note(self._reporter.describe_pods_left())
            if not err.retryable:  # a retryable error means that the API is down, so a cleanup would fail too
                with suppress(OrchestratorError):  # after a lost lease or a second Ctrl-C, nothing may be changed
                    self._clean_up()
            raise
        finally:
            self._mover.close()

    def _iterate(self) -> None:
        """Start everything that is due, and then wait for results."""
        run = self._drain.run
        run.guard()
        if not self._queue.is_evicting:
            run.raise_if_stopping()  # no eviction is in flight, so the run may stop here
        now = run.clock.now()
        if now >= self._deadline():
            raise self._reporter.report_timeout()
        if not run.is_stop_requested():
            self._queue_held_back_pods(now)
            self._start_evictions(now)
        self._evict_disconnected(now)
        self._update_watches()
        self._reporter.report_if_due(now)
        self._await_and_handle_results(self._idle_s(now))
        self._skip_overdue_pods()

    def _update_watches(self) -> None:
        if self._queue.needs_cluster_wide_watch:
            self._watches.watch_all_pods()
        else:
            self._watches.watch_node_pods()

    def _await_and_handle_results(self, timeout_s: float) -> None:
        """Wait for one result, and then handle all that have arrived."""
        self._handle_result(self._drain.workers.take(timeout_s))
        while (result := self._drain.workers.take(timeout_s=0)) is not None:
            self._handle_result(result)

    def _skip_overdue_pods(self) -> None:
        for key, why in self._queue.expire_overdue(self._drain.run.clock.wall()).items():
            self._drain.warn_continuing_without(f"waiting for {key} to be deleted", why)

    def _deadline(self) -> float:
        """Return when the drain times out. The deadline is extended once all remaining pods are terminating."""
        deadline = self._drain.run.deadline
        if deadline is None:
            return math.inf
        if self._queue.only_terminating:
            # Give them as long to stop as `kubectl drain` would, which spends no time waiting for replacements.
            replacement_wait_s = self._queue.last_delayed_at - self._drain.started_at
            return deadline + replacement_wait_s
        return deadline

    def _idle_s(self, now: float) -> float:
        """Return the seconds until the next eviction, report or deadline."""
        times = [self._reporter.next_at, self._disconnector.next_at(), self._deadline()]
        if not self._drain.run.is_stop_requested():
            times += [self._queue.next_at(now), self._mover.next_at(now)]
        return _seconds_until_earliest(times, now)

    # ---- evictions ---------------------------------------------------------------------------------------------------

    def _queue_held_back_pods(self, now: float) -> None:
        """Advance the moves, and queue the pods that no longer have to be held back for them."""
        self._mover.advance(now)
        deferral.announce_moves(self._drain, self._queue)
        for event in deferral.resolve_deferred(self._drain, self._queue, now):
            self._handle_event(event)

    def _start_evictions(self, now: float) -> None:
        drain = self._drain
        if self._requester:
            self._requester.poll(now)
        for namespace in self._queue.pop_due_namespaces(now):
            self._watches.read_namespace(namespace)
        for pod in self._claim_due_pods(now):
            if self._disconnector.needs_disconnect(pod):
                drain.run.guard()
                self._disconnector.disconnect(pod, self._api_timeout_s())
            elif self._must_wait_for_kube_proxy(pod):
                self._evict_after_pause(pod, min(KUBE_PROXY_SYNC_PAUSE_S, drain.waits_end_at - now))
            else:
                self._evict(pod)
        for workload in self._queue.pop_unreplaced():
            self._reporter.warn_unreplaced(workload)

    def _claim_due_pods(self, now: float) -> tuple[Pod, ...]:
        """Return the pods to evict now, and tell the concurrent drains of other nodes not to count on them.

        Without the lock, two drains could each evict one of a workload's last two ready pods.
        """
        shared = self._drain.shared
        with shared.lock:
            due = tuple(self._queue.pop_due(now))
            shared.evicted.update(pod.uid for pod in due)
        return due

    def _must_wait_for_kube_proxy(self, pod: Pod) -> bool:
        may_exit_immediately = self._drain.strategy(pod).exits_immediately
        return may_exit_immediately and self._queue.waited_for_replacement(pod)

    def _evict_disconnected(self, now: float) -> None:
        self._disconnector.poll_endpoints(now)
        for pod in self._disconnector.pop_due(now):
            self._evict(pod)

    def _evict_after_pause(self, pod: Pod, pause_s: float) -> None:
        def pause() -> events.EvictionDue:
            self._drain.run.clock.sleep(max(0.0, pause_s))
            return events.EvictionDue(pod)

        self._drain.workers.submit(pod.key, pause)

    def _evict(self, pod: Pod) -> None:
        drain = self._drain
        timeout_s = self._api_timeout_s()
        drain.run.guard()
        drain.run.emit("pod.evicting", level="debug", pod=pod.key)
        if self._requester and self._requester.applies_to(pod):
            self._requester.request(pod, timeout_s)
            return
        remove = drain.writer.delete if drain.params.disable_eviction else drain.writer.evict

        def evict() -> events.Answered:
            answer = remove(pod, grace_s=drain.params.grace_period_s, timeout_s=timeout_s)
            # If the pod was disconnected, restore its labels only now: any earlier, it would get connections again.
            self._disconnector.restore_service_labels(pod)
            return events.Answered(pod, answer)

        drain.workers.submit(pod.key, evict)

    def _api_timeout_s(self) -> float:
        # There is a minimum because pods that have left their Services are evicted even after the deadline.
        left_s = self._deadline() - self._drain.run.clock.now()
        return min(EVICTION_TIMEOUT_S, max(MIN_EVICTION_TIMEOUT_S, left_s))

    # ---- results -----------------------------------------------------------------------------------------------------

    def _handle_result(self, result: PodChange | Budget | TaskFailed | events.TaskResult | None) -> None:
        """Handle what a watch or a worker has delivered."""
        if isinstance(result, PodChange):
            self._on_pod_changed(result)
        elif isinstance(result, Budget):
            self._queue.budget_changed(result)
        elif isinstance(result, TaskFailed):
            self._on_task_failed(result)
        elif isinstance(result, events.Event):
            self._handle_event(result)
        elif result is not None:
            result()  # a worker's callback, which has to run in this thread

    def _handle_event(self, event: events.Event) -> None:
        now = self._drain.run.clock.now()
        match event:
            case events.Released(pod, has_waited):
                self._queue.release(pod.uid, now, has_waited=has_waited)
            case events.Kept(pod):
                self._queue.keep(pod.uid)
            case events.LeftServices(pod):
                self._queue.left_services(pod.uid)
            case events.EvictionDue(pod):
                self._evict(pod)
            case events.Answered(pod, answer):
                self._on_answer(pod, answer, now)
            case events.RequestCreated(pod):
                self._queue.eviction_request_created(pod.uid, now)
            case events.RequestPending(pod, why):
                self._queue.set_wait_reason(pod.uid, why)
            case events.NamespaceRead(namespace, pods):
                self._watches.read_finished()
                self._queue.namespace_read(namespace, pods, now)

    def _on_pod_changed(self, change: PodChange) -> None:
        now = self._drain.run.clock.now()
        self._mover.pod_changed(change, now)
        self._queue.starting_replacements = self._mover.starting_replacements()
        is_gone = self._queue.pod_changed(change, now)
        if is_gone:
            self._drain.run.emit("pod.gone", level="debug", pod=change.pod.key)

    def _on_task_failed(self, task: TaskFailed) -> None:
        if task.name not in _OPTIONAL_TASKS:
            self._queue.api_call_failed(task.name)  # a task about a pod is named after the pod's key
            raise task.error
        self._drain.warn_continuing_without(task.name, describe_error(task.error))

    def _on_answer(self, pod: Pod, answer: EvictionAnswer, now: float) -> None:
        if not isinstance(answer, Evicted | Gone):
            self._drain.shared.evicted.discard(pod.uid)  # the drains of other nodes can count on it again
        self._queue.answered(pod.uid, answer, now)
        self._mover.answered(pod, answer, now)
        if self._queue.wants_budgets:
            self._watches.watch_budgets()

    # ---- the end of the drain ----------------------------------------------------------------------------------------

    def _finish(self) -> None:
        """Report the result. Return kept pods to their ReplicaSets, or evict them if their replacements are ready."""
        drain = self._drain
        progress = self._queue.progress()
        self._reporter.emit(progress)
        if progress.denied:
            raise denial_error(drain.node, progress.denied)
        if drain.kept.failed:
            self._await_in_flight_calls()
            evicted = self._end_moves()
            drain.kept.record_recoveries(evicted)

    def _clean_up(self) -> None:
        """Withdraw eviction requests, and return pods to their ReplicaSets. Evictions that were sent finish first."""
        try:
            if self._requester:
                self._requester.disable()
                self._await_calls_and_withdraw_requests()
            else:
                self._await_in_flight_calls()
        finally:
            if self._mover.has_relabeled:
                self._end_moves()

    def _end_moves(self) -> set[str]:
        """Finish or revert the remaining moves, and return the keys of the evicted pods."""
        drain = self._drain
        return finish_or_revert_moves(
            drain.writer, drain.node, drain.strategies, drain.run, grace_s=drain.params.grace_period_s
        )

    def _await_calls_and_withdraw_requests(self) -> None:
        drain = self._drain
        try:
            self._await_in_flight_calls()
        finally:  # even if one of those calls fails: a request that remains would evict its pod after the drain
            drain.run.guard()
            withdraw(drain.writer, drain.node, drain.run)

    def _await_in_flight_calls(self) -> None:
        """Wait for the answers to label changes and evictions, and evict the pods that have left their Services."""
        # An eviction only matters if it could race with restoring labels or withdrawing EvictionRequests.
        include_evictions = self._mover.has_relabeled or self._requester is not None
        while self._has_calls_in_flight(include_evictions=include_evictions):
            self._drain.run.guard()
            now = self._drain.run.clock.now()
            self._evict_disconnected(now)
            idle_s = _seconds_until_earliest([now + REPORT_S, self._disconnector.next_at()], now)
            self._handle_result(self._drain.workers.take(idle_s))

    def _has_calls_in_flight(self, *, include_evictions: bool) -> bool:
        if self._mover.is_relabeling:
            return True
        return include_evictions and self._queue.is_evicting


def _seconds_until_earliest(times: list[float | None], now: float) -> float:
    earliest = min(at for at in times if at is not None)
    return max(0.0, earliest - now)


def _create_queue(drain: DrainContext, budgets: tuple[Budget, ...]) -> EvictionQueue:
    return EvictionQueue(
        drain.pods,
        budgets=budgets,
        parallel=drain.params.parallel,
        evict_terminating=drain.params.grace_period_s is not None,
        skip_wait_s=drain.params.skip_wait_for_delete_timeout_s,
        replacing=_replacement_waits(drain),
        initial_states=deferral.held_back_pods(drain),
        now=drain.started_at,
    )


def _replacement_waits(drain: DrainContext) -> ReplacementWaits:
    """Return which pods may wait for replacements on other nodes, and for how long."""
    wait_limit_s = drain.params.replacement_timeout_s
    if not wait_limit_s or drain.params.disable_eviction:
        return ReplacementWaits(replaceable_uids=())
    # A pod can be replaced if another node can run the new pod, and nothing else keeps it from starting.
    replaceable = {
        pod.uid
        for pod in drain.pods
        if drain.strategy(pod).fits_elsewhere and not drain.strategy(pod).replacement_rejected
    }
    return ReplacementWaits(
        replaceable, wait_limit_s, drain.waits_end_at, drain.shared.evicted, drain.strategies, drain.run.clock.wall()
    )
