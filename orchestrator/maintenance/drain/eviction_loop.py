"""The loop that drains a node: send evictions, follow watches, report progress.

`EvictionQueue` decides which pods are next. Requests run in threads, and the loop handles their results one by one.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from orchestrator.engine.parallel import TaskFailed, Workers
from orchestrator.errors import ApiError, GoalNotReached, OrchestratorError, Refused, describe_error
from orchestrator.kube.causes import pods_in
from orchestrator.kube.model import Budget, Pod, PodChange
from orchestrator.kube.protocols import Evicted, EvictionAnswer, Gone, KubeWriter
from orchestrator.maintenance.drain.accounts import Replacing
from orchestrator.maintenance.drain.eviction_queue import EvictionQueue, Progress, State, Waiting
from orchestrator.maintenance.drain.eviction_requests import Requester, withdraw
from orchestrator.maintenance.drain.explanations import Explanation, Explanations, unready
from orchestrator.maintenance.drain.moves.give_back import give_back
from orchestrator.maintenance.drain.moves.mover import Mover
from orchestrator.maintenance.drain.shared_state import SharedState
from orchestrator.maintenance.drain.waits import PASSING, WAITING_FOR
from orchestrator.maintenance.drain_rules.handling import EVICTION, Handling
from orchestrator.maintenance.drain_rules.moved_pods import serves
from orchestrator.output.text import count
from orchestrator.text import NAMES, elapsed

if TYPE_CHECKING:
    from orchestrator.engine.actions import StepContext
    from orchestrator.engine.plan import Step
    from orchestrator.maintenance.drain_rules.judging import JudgedPods
    from orchestrator.maintenance.drain_rules.params import DrainParams

#: The shortest time between two reports of progress, and the longest while nothing changes.
REPORT_S = 1.0
HEARTBEAT_S = 10.0
#: The timeout of one eviction request. API servers have taken 11 s when many pods share a PDB.
EVICTION_TIMEOUT_S = 30.0
#: Between a replacement that becomes ready and the next eviction. kube-proxy syncs at most once a second, so it would
#: miss an eviction that follows immediately, and send connections to a pod that has exited. kubectl waits up to 5 s.
RESYNC_S = 1.5
#: The smallest and the largest share of a drain's timeout in which pods wait for replacements and connections. Between
#: these, the longest grace period is left for the last pods.
MIN_WAITING, MAX_WAITING = 1 / 3, 1 / 2


class NodeDrain:
    """The drain of one node in progress."""

    def __init__(
        self,
        writer: KubeWriter,
        step: Step[DrainParams],
        run: StepContext,
        workers: Workers,
        judged: JudgedPods,
        pods: tuple[Pod, ...],  # the pods to evict
        handlings: Mapping[str, Handling],  # by the key of the pod
        shared: SharedState,
    ) -> None:
        self._writer = writer
        self._step = step
        self._run = run
        self._workers = workers
        self._grace_s: int | None = step.params.grace_period_s
        self._remove = writer.delete if step.params.disable_eviction else writer.evict
        self._shared = shared
        self._handlings = handlings
        self._began = now = run.clock.now()
        self._waits_end = self._waits_end_at(pods, now)
        handled = {pod.uid: (pod, handlings.get(pod.key, EVICTION)) for pod in pods}
        relabeled = {uid: (pod, how) for uid, (pod, how) in handled.items() if how.relabels and serves(pod)}
        held = {uid: State.MOVING if how.moves_first else State.HELD for uid, (_, how) in relabeled.items()}
        has_moves = State.MOVING in held.values()
        depends_on_others = shared.others_may_move(step.node, now) or shared.has_failed_move
        for uid, (_, how) in handled.items():
            if how.goes_down and (has_moves or (depends_on_others and not how.has_room)):
                held[uid] = State.DEFERRED
        self._is_webhook_phase = any(how.moves_alone for _, how in handled.values())
        self._kept = shared.kept[step.node]
        self._queue = EvictionQueue(
            pods,
            budgets=() if step.params.disable_eviction else judged.budgets,
            parallel=step.params.parallel,
            ask_again=self._grace_s is not None,
            skip_wait_s=step.params.skip_wait_for_delete_timeout_s,
            replacing=self._replacing(
                {uid for uid, (_, how) in handled.items() if how.has_room and not how.futile}, self._waits_end
            ),
            held=held,
            now=now,
        )
        self._queue.wants_replacements = has_moves
        self._mover = Mover(
            writer,
            run,
            workers,
            self._queue,
            relabeled,
            answered=self._answered,
            ends_at=self._waits_end,
            shared=shared,
        )
        self._disconnector = self._mover.disconnector
        self._requester = Requester(writer, run, workers, self._queue, self._answered) if judged.by_requests else None
        self._pods = judged.pods
        self._follows_budgets = False
        self._follows_pods: set[str] = set()
        self._reads = 0
        on_demand = {key for key, how in handlings.items() if how.opens_on_demand}
        self._explanations = Explanations(writer, step.node, self._queue, pods, workers, run.clock, on_demand)
        self._reported: object = None
        self._report_at = now + REPORT_S
        self._heartbeat_at = now + HEARTBEAT_S
        if not step.params.disable_eviction and any(b.covers(p) for b in judged.budgets for p in pods):
            self._follow_budgets()

    def _replacing(self, uids: set[str], ends_at: float) -> Replacing:
        """Return how long these pods may have to wait for replacements on other nodes."""
        wait_limit_s = self._step.params.replacement_timeout_s
        if not wait_limit_s or self._step.params.disable_eviction:
            return Replacing()
        return Replacing(uids, wait_limit_s, ends_at, self._shared.pods)

    def _waits_end_at(self, pods: tuple[Pod, ...], now: float) -> float:
        """Return when no pod waits for its replacement or its connections any more; infinity for never."""
        if self._run.deadline is None:
            return math.inf
        left_s = self._run.deadline - now
        grace_s = max(pod.grace_s for pod in pods) if self._grace_s is None else self._grace_s
        return now + min(left_s * MAX_WAITING, max(left_s * MIN_WAITING, left_s - grace_s - REPORT_S))

    def run(self) -> None:
        """Evict all pods that are not kept. After a request to stop, only wait for evictions that were sent."""
        try:
            self._evict_all()
        except OrchestratorError as err:
            if not err.retryable:  # otherwise the API server is unreachable
                with suppress(OrchestratorError):  # after a lost lease or a second Ctrl-C, nothing may be changed
                    self._give_back()
            raise
        finally:
            self._mover.close()

    def _give_back(self) -> None:
        """Withdraw eviction requests, and return pods to their ReplicaSets. Evictions that were sent finish first."""
        if self._requester:
            self._requester.open = False
        try:
            self._finish_requests()
            if self._requester:
                withdraw(self._writer, self._step.node, self._run)
        finally:
            if self._mover.begun:
                give_back(self._writer, self._step.node, self._handlings, self._run)

    def _finish_requests(self) -> None:
        """Wait for the answers to label changes and evictions, and evict the pods that have left their Services."""
        while self._mover.relabeling or (self._queue.asking and (self._mover.begun or self._requester)):
            self._run.guard()
            now = self._run.clock.now()
            for pod in self._disconnector.due(now):
                self._evict(pod)
            due_at = self._disconnector.next_at()
            self._handle(self._workers.take(REPORT_S if due_at is None else max(0.0, min(REPORT_S, due_at - now))))

    def _evict_all(self) -> None:
        queue, clock = self._queue, self._run.clock
        while not queue.finished:
            self._run.guard()
            if not queue.asking:
                self._run.waiting()
            now = clock.now()
            if now >= self._deadline():
                raise self._timed_out()
            if not self._run.stopping():
                self._send_evictions(now)
            for pod in self._disconnector.due(now):
                self._evict(pod)
            self._follow_pods()
            self._report_exceptions()
            self._report(now)
            self._handle(self._workers.take(self._pause(now)))
            while (item := self._workers.take(0)) is not None:
                self._handle(item)
            queue.expire_overdue(clock.wall())
        self._report_exceptions()
        self._emit(queue.progress())
        if denied := queue.progress().denied:
            raise _denied(self._step.node, denied)
        if self._kept.failed:
            self._end_failed_moves()

    def _end_failed_moves(self) -> None:
        """Return the kept pods to their ReplicaSets. Evict any whose replacement is ready by now; the step repeats."""
        self._finish_requests()
        evicted = give_back(self._writer, self._step.node, self._handlings, self._run)
        self._kept.failed = {name: kept for name, kept in self._kept.failed.items() if evicted.isdisjoint(kept[0])}

    def _deadline(self) -> float:
        """Return when the drain times out. Evicted pods get as long to stop as they would with kubectl."""
        if self._run.deadline is None:
            return math.inf
        held_s = self._queue.held_until - self._began
        return self._run.deadline + (held_s if self._queue.only_terminating else 0.0)

    def _send_evictions(self, now: float) -> None:
        self._mover.advance(now)
        self._start_next_phase(now)
        if self._requester:
            self._requester.advance(now)
        for namespace in self._queue.namespaces_to_read(now):
            self._read_namespace(namespace)
        with self._shared.lock:
            due = tuple(self._queue.next_evictions(now))
            self._shared.pods.update(pod.uid for pod in due)
        for pod in due:
            if self._disconnector.expects(pod):
                self._run.guard()
                self._disconnector.prepare(pod, self._request_timeout_s(), self._evict)
            elif self._handlings.get(pod.key, EVICTION).abrupt and self._queue.waited_for_replacement(pod):
                self._evict_after_pause(pod, min(RESYNC_S, self._waits_end - now))
            else:
                self._evict(pod)

    def _start_next_phase(self, now: float) -> None:
        """Release the deferred pods.

        After a failed move on any node, the nodes stay cordoned. A pod that can only run here would then stay down.
        """
        if self._is_webhook_phase or self._queue.pods_in(State.MOVING):
            self._shared.moving.add(self._step.node)
        else:
            self._shared.moving.discard(self._step.node)
        wait_ends_at = min(self._waits_end, self._began + self._step.params.replacement_timeout_s)
        waits_for_others = self._shared.others_may_move(self._step.node, now) and now < wait_ends_at
        for pod in self._queue.next_phase():
            has_room = self._handlings[pod.key].has_room
            if self._shared.has_failed_move and not has_room:
                self._queue.keep(pod.uid)
                self._kept.spared.append(pod.key)
            elif has_room or not waits_for_others:
                self._queue.let_go(pod.uid, now)

    def _evict_after_pause(self, pod: Pod, pause_s: float) -> None:
        def pause() -> Callable[[], None]:
            self._run.clock.sleep(max(0.0, pause_s))
            return lambda: self._evict(pod)

        self._workers.submit(pod.key, pause)

    def _pause(self, now: float) -> float:
        """Return the seconds until the next eviction, report or deadline."""
        soonest = [] if self._run.stopping() else [self._queue.next_at(now), self._mover.next_at(now)]
        ends = [self._report_at, self._disconnector.next_at(), *soonest, self._deadline()]
        return max(0.0, min(end for end in ends if end is not None) - now)

    def _request_timeout_s(self) -> float:
        # After the deadline, only pods are evicted that have left their Services.
        return min(EVICTION_TIMEOUT_S, max(REPORT_S, self._deadline() - self._run.clock.now()))

    def _evict(self, pod: Pod) -> None:
        timeout_s = self._request_timeout_s()
        self._run.guard()
        self._run.emit("pod.evicting", level="debug", pod=pod.key)
        if self._requester and self._requester.takes(pod):
            self._requester.ask(pod, timeout_s)
            return

        def evict() -> Callable[[], None]:
            answer = self._remove(pod, grace_s=self._grace_s, timeout_s=timeout_s)
            self._disconnector.restore(pod)
            return lambda: self._answered(pod, answer)

        self._workers.submit(pod.key, evict)

    def _read_namespace(self, namespace: str) -> None:
        """Read all pods of a namespace in a thread. After a failure, the queue asks again."""

        def read() -> Callable[[], None]:
            try:
                pods: tuple[Pod, ...] | None = pods_in(self._writer, namespace)
            except ApiError:
                pods = None
            return lambda: self._namespace_read(namespace, pods)

        self._reads += 1
        self._workers.submit("look", read)

    def _report_exceptions(self) -> None:
        """Report workloads that lose their last ready pods, and pods whose objects only finalizers keep."""
        while self._queue.kept:
            key, why = self._queue.kept.pop()
            self._run.emit("drain.degraded", level="warning", what=f"waiting for {key} to be deleted", why=why)
        while self._queue.unreplaced:
            application = self._queue.unreplaced.pop()
            text = unready(application.unready, self._run.clock.wall()) or "no new pod was created"
            causes = self._explanations.found.get(application.key, Explanation()).causes
            why = "; ".join([text, *map(str, causes)])
            self._run.emit("drain.degraded", level="warning", what=f"a Ready new pod of {application.name}", why=why)

    def _handle(self, item: object) -> None:
        now = self._run.clock.now()
        match item:
            case PodChange():
                self._mover.pod_changed(item, now)
                if self._queue.pod_changed(item, now):
                    self._run.emit("pod.gone", level="debug", pod=item.pod.key)
            case Budget():
                self._queue.budget_changed(item)
            case TaskFailed(name="watch.budgets" | "watch.replacements" | "explain"):
                self._run.emit("drain.degraded", level="warning", what=item.name, why=describe_error(item.error))
            case TaskFailed():
                self._queue.unanswered(item.name)
                raise item.error
            case _ if callable(item):  # what is to be done with a request's result
                item()

    def _namespace_read(self, namespace: str, pods: tuple[Pod, ...] | None) -> None:
        self._reads -= 1
        self._queue.namespace_read(namespace, pods, self._run.clock.now())

    def _answered(self, pod: Pod, answer: EvictionAnswer) -> None:
        if not isinstance(answer, Evicted | Gone):
            self._shared.pods.discard(pod.uid)
        now = self._run.clock.now()
        self._queue.answered(pod.uid, answer, now)
        self._mover.answered(pod, answer, now)
        if self._queue.wants_budgets:
            self._follow_budgets()

    def _follow_pods(self) -> None:
        """Watch the pods of the node, or all pods if replacements count. The watch begins at the list that was read."""
        node, selector = self._step.node, self._step.params.pod_selector
        if self._queue.wants_replacements and "" not in self._follows_pods:
            name = "watch.replacements" if self._follows_pods else "watch.pods"
            self._follows_pods.add("")
            self._workers.follow(name, self._writer.watch_pods("", self._pods))
        elif not self._follows_pods and not self._reads:
            self._follows_pods.add(node)
            self._workers.follow("watch.pods", self._writer.watch_pods(node, self._pods, selector))

    def _follow_budgets(self) -> None:
        """Watch PDBs, once. Most drains need no such watch."""
        if not self._follows_budgets:
            self._follows_budgets = True
            self._workers.follow("watch.budgets", self._writer.watch_budgets())

    def _report(self, now: float) -> None:
        if now < self._report_at:
            return
        self._report_at = now + REPORT_S
        progress = self._explanations.progress()
        for waiting in progress.waiting:
            self._explanations.investigate(waiting, now)
        shown = (progress.gone, len(progress.leaving), progress.waiting, tuple(self._explanations.found.items()))
        if shown != self._reported or now >= self._heartbeat_at:
            self._reported = shown
            self._heartbeat_at = now + HEARTBEAT_S
            self._emit(progress)

    def _emit(self, progress: Progress) -> None:
        clock = self._run.clock
        until = progress.leaving_until
        self._run.emit(
            "drain.progress",
            total=progress.total,
            left=progress.left,
            leaving=len(progress.leaving),
            leaving_pods=list(progress.leaving[:NAMES]),
            grace_left_s=None if until is None else max(0, math.ceil(until - clock.wall())),
            waiting=[self._wait_fields(waiting) for waiting in progress.waiting],
        )

    def _wait_fields(self, waiting: Waiting) -> dict[str, object]:
        """Return one entry of `waiting` in the event `drain.progress`."""
        why = self._explanations.why(waiting)
        fields: dict[str, object] = {
            "why": why,
            "budget": waiting.budget,
            "pods": list(waiting.pods[:NAMES]),
            "count": len(waiting.pods),
            "for_s": round(self._run.clock.now() - waiting.since),
            "causes": [{"of": cause.of, "says": cause.says} for cause in self._explanations.of(waiting).causes],
        }
        if why.startswith(WAITING_FOR):
            fields["waiting_for"] = why.removeprefix(WAITING_FOR)
        if waiting.why in PASSING:
            fields["passing"] = True
        if waiting.until < math.inf:
            fields["limit_s"] = round(waiting.until - waiting.since)
        return fields

    def _timed_out(self) -> GoalNotReached:
        progress = self._explanations.progress()
        self._emit(progress)
        left = f"{progress.left} of {count(progress.total, 'pod')} left"
        head = f"the drain of {self._step.node} timed out after {elapsed(self._step.timeout_s or 0.0)} with {left}"
        lines = [head, *self._explanations.lines(progress), *self._kept.lines()]
        return GoalNotReached("\n".join(lines), remedy=self._explanations.remedy(progress))


def _denied(node: str, denied: tuple[tuple[str, str, str], ...]) -> Refused:
    lines = [f"  {key}: {why}" for key, why, _ in denied]
    remedies = Counter(remedy for _, _, remedy in denied)
    return Refused(
        "\n".join([f"the API server refuses to evict {count(len(denied), 'pod')} from {node}", *lines]),
        remedy=remedies.most_common(1)[0][0],
    )
