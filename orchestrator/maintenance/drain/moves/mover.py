"""Carry out the moves of one node, as a part of the loop in `drain.eviction_loop`."""

from __future__ import annotations

import math
from collections import defaultdict
from functools import partial
from typing import TYPE_CHECKING

from orchestrator.errors import ApiError, OrchestratorError, describe_error
from orchestrator.kube.admission import is_refusal
from orchestrator.kube.causes import pods_in
from orchestrator.kube.protocols import Denied, Evicted, Gone
from orchestrator.maintenance.drain.eviction_queue import State
from orchestrator.maintenance.drain.explanations import unready
from orchestrator.maintenance.drain.moves.delays import FAILURES, Delay
from orchestrator.maintenance.drain.moves.disconnector import Disconnector
from orchestrator.maintenance.drain.moves.queue import MoveQueue, Overdue, WorkloadKey
from orchestrator.maintenance.drain.stranded import stranded_workloads
from orchestrator.maintenance.drain_rules.moved_pods import (
    HASH_LABEL,
    deployment_of,
    lost_service_labels,
    record_of_move,
    workload_of,
)
from orchestrator.text import names

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from orchestrator.engine.actions import StepContext
    from orchestrator.engine.parallel import Workers
    from orchestrator.kube.model import Pod, PodChange
    from orchestrator.kube.protocols import EvictionAnswer, KubeWriter
    from orchestrator.maintenance.drain.eviction_queue import EvictionQueue
    from orchestrator.maintenance.drain.shared_state import SharedState
    from orchestrator.maintenance.drain_rules.handling import Handling
    from orchestrator.maintenance.drain_rules.params import DrainParams

#: How long a ReplicaSet and the disruption controller take to react to a change of pods.
SETTLED_S = 2.0
#: Between two reads of a Deployment whose pod is moving: it may be scaled, changed or deleted in the meantime.
READ_S = 2.0
#: What a drain does without if pods may not leave their ReplicaSets.
MOVES = "starting replacements before eviction"


class Mover:
    """The pods of one node whose labels change before their eviction."""

    def __init__(
        self,
        writer: KubeWriter,
        run: StepContext,
        workers: Workers,  # send the requests
        evictions: EvictionQueue,
        pods: Mapping[str, tuple[Pod, Handling]],  # by UID
        *,
        answered: Callable[[Pod, EvictionAnswer], None],  # gets the answer for a pod that may not be evicted yet
        ends_at: float,  # when no pod waits for its replacement or its connections any more
        shared: SharedState,
    ) -> None:
        params: DrainParams = run.step.params
        self._writer = writer
        self._run = run
        self._workers = workers
        self._evictions = evictions
        self._handlings = {uid: handling for uid, (_, handling) in pods.items()}
        self._records = {uid: record_of_move(pod, 0, "", 0.0) for uid, (pod, _) in pods.items() if pod.move}
        self._read_at: dict[WorkloadKey, float] = {}
        self._warned: set[str] = set()  # namespaces
        self._relabeling = 0  # requests in progress that change labels outside of an eviction
        self._moving: set[str] = set()  # UIDs of the pods that serve without their ReplicaSets
        self._moves = MoveQueue(
            pods.values(),
            [pod for namespace in {pod.namespace for pod, _ in pods.values()} for pod in pods_in(writer, namespace)],
            most=params.parallel,
            wait_limit_s=params.replacement_timeout_s,
            ends_at=ends_at,
            fails_at=math.inf if run.deadline is None else run.deadline - READ_S,
            now=run.clock.now(),
            turns=shared.turns,
        )
        self.disconnector = Disconnector(
            writer, run, workers, evictions, self._moves, self._handlings, answered=answered, ends_at=ends_at
        )
        self._shared = shared
        self._kept = shared.kept[run.step.node]
        for pod, _ in pods.values():
            if pod.move and not lost_service_labels(pod):
                self._report_moving(pod)

    @property
    def begun(self) -> bool:
        """Whether a pod has left its ReplicaSet, and may still be there."""
        return bool(self._records) or self.disconnector.begun

    @property
    def relabeling(self) -> bool:
        """Whether a change of labels is in progress."""
        return self._relabeling > 0

    def _relabel(self, pod: Pod, request: Callable[[], Callable[[], None]]) -> None:
        """Run a request in a worker, and count it until the loop has its result or its error."""

        def counted() -> Callable[[], None]:
            try:
                then = request()
            except OrchestratorError as err:
                then = partial(_raise, err)

            def finish() -> None:
                self._relabeling -= 1
                then()

            return finish

        self._relabeling += 1
        self._workers.submit(pod.key, counted)

    def close(self) -> None:
        """Let the drains of other nodes work on the same Deployments."""
        self._moves.close()

    def advance(self, now: float) -> None:
        """Start the moves that are due, and release the pods whose replacements serve or do not become ready."""
        for pod in self._moves.replaced(now):
            self.disconnector.expect(pod)
            self._report_moved(pod, replaced=True)
            self._evictions.let_go(pod.uid, now, waits=False)
        for late in self._moves.overdue(now):
            self._give_up(late)
        self._evict_as_usual(self._moves.out_of_time(now))
        for pod in self._moves.next_moves(now):
            self._leave_replica_set(pod)
        for pod in self._moves.next_leavers(now):
            self.disconnector.expect(pod)
            self._evictions.let_go(pod.uid, now)
        self._read_deployments(now)

    def next_at(self, now: float) -> float | None:
        """Return when `advance` is due without any event; None if it is not."""
        return self._moves.next_at(now)

    def pod_changed(self, change: PodChange, now: float) -> None:
        """Record a change of any pod. A pod that does not serve any more has nothing to wait for."""
        pod = change.pod
        if self._moves.pod_changed(change, now):
            self._report_moved(pod)
            self.disconnector.skip(pod)
            self._evictions.let_go(pod.uid, now)
            if pod.deleting_since is not None and self.disconnector.is_out(pod):  # by somebody else, or by a request
                self._relabel(pod, partial(self.disconnector.restore_then, pod, lambda: None))
        if self._handlings:
            self._evictions.new_pods[State.MOVING] = self._moves.starting()

    def _leave_replica_set(self, pod: Pod) -> None:
        record = record_of_move(pod, self._moves.serving(pod), self._run.run, self._run.clock.wall())
        self._run.guard()
        self._run.emit("pod.moving", level="debug", pod=pod.key, deployment=workload_of(pod))
        self._report_moving(pod)
        self._records[pod.uid] = record  # the request may take effect even if it fails

        def leave() -> Callable[[], None]:
            try:
                stored = self._writer.relabel(pod, {HASH_LABEL: None}, record)
            except ApiError as err:
                if not is_refusal(err) or self._handlings[pod.uid].required:
                    raise
                why = describe_error(err)
                return lambda: self._refused(pod, why)
            return lambda: self._left_replica_set(stored)

        self._relabel(pod, leave)

    def _left_replica_set(self, pod: Pod | None) -> None:
        if pod:  # otherwise, the watch reports that it is gone
            self._moves.left_replica_set(pod, self._run.clock.now())

    def _refused(self, pod: Pod, why: str) -> None:
        """Evict a pod that may not move, and the others of its Deployment. Other workloads still move."""
        if pod.namespace not in self._warned:
            self._warned.add(pod.namespace)
            self._run.emit("drain.degraded", level="warning", what=MOVES, why=why)
        del self._records[pod.uid]
        self._report_moved(pod)
        self._evict_as_usual((pod, *self._moves.abandon(pod)))

    def _evict_as_usual(self, pods: Iterable[Pod]) -> None:
        for pod in pods:
            self._evictions.let_go(pod.uid, self._run.clock.now())

    def _report_moving(self, pod: Pod) -> None:
        self._moving.add(pod.uid)
        self._run.emit("availability.moving", pod=pod.key, deployment=workload_of(pod))

    def _report_moved(self, pod: Pod, *, replaced: bool = False) -> None:
        """Report the end of a move, once. Until then, the report of the run counts the pod as available."""
        if pod.uid in self._moving:
            self._moving.remove(pod.uid)
            self._run.emit("availability.moved", pod=pod.key, replaced=replaced)

    def _read_deployments(self, now: float) -> None:
        """Read the Deployments of the moving pods again, with one request for each namespace."""
        due: dict[str, dict[str, str]] = defaultdict(dict)
        blocked = {(pod.namespace, deployment_of(pod)): "" for pod in self._awaiting_eviction()}
        for key, replica_set in (blocked | dict(self._moves.replacing())).items():
            if self._read_at.setdefault(key, now + READ_S) <= now:
                self._read_at[key] = math.inf
                due[key[0]][key[1]] = replica_set
        for namespace, replica_sets in due.items():
            self._workers.submit("look", partial(self._read_namespace, namespace, replica_sets))

    def _awaiting_eviction(self) -> list[Pod]:
        """Return the pods outside their ReplicaSets that only wait for their eviction, such as for a PDB."""
        if not self.begun:
            return []
        return [pod for pod in self._evictions.pods_in(State.WAITING) if pod.move and pod.uid in self._handlings]

    def _read_namespace(self, namespace: str, replica_sets: Mapping[str, str]) -> Callable[[], None]:
        deployments = {each.name: each for each in self._writer.deployments(namespace)}
        refusals = {name: self._writer.creation_failure(namespace, own) for name, own in replica_sets.items() if own}

        def update() -> None:
            now = self._run.clock.now()
            for name in replica_sets:
                self._read_at[namespace, name] = now + READ_S
                stopped = self._moves.deployment_read((namespace, name), deployments.get(name), refusals.get(name), now)
                # A ReplicaSet that wants no pods deletes them despite their PDB, which would block an eviction.
                is_scaled_to_zero = name in deployments and deployments[name].replicas == 0
                if is_scaled_to_zero:
                    stopped += tuple(p for p in self._awaiting_eviction() if workload_of(p) == f"{namespace}/{name}")
                for pod in stopped:
                    if is_scaled_to_zero:
                        self.disconnector.skip(pod)
                        self._return(pod)
                    else:
                        self._stop_moving(pod)

        return update

    def _give_up(self, late: Overdue) -> None:
        """Keep the working pods of a Deployment whose replacement fails; evict them in all other cases."""
        name = f"{late.deployment.namespace}/{late.deployment.name}"
        says = next((pod.waiting_why for pod in late.new), late.refusal.message if late.refusal else "")
        dependencies = self._stranded_dependencies(late)
        keep = late.keep and not dependencies
        if dependencies:
            why = f"it is crashing, and may need what is down until the uncordon: {names(dependencies)}"
            self._run.emit("drain.degraded", level="warning", what=f"a Ready new pod of Deployment {name}", why=why)
        elif keep:
            why = f"{FAILURES[late.delay]}: {says}"
            self._kept.failed[name] = [pod.key for pod in late.pods if self._handlings[pod.uid].moves_first], why
            self._run.emit("drain.degraded", level="warning", what=f"evicting {name}", why=why)
        elif late.new or late.delay is not Delay.STARTING:  # otherwise the replacement is ready, and time is up
            why = unready(late.new, self._run.clock.wall()) or says or "no new pod was created"
            self._run.emit("drain.degraded", level="warning", what=f"a Ready new pod of Deployment {name}", why=why)
        for pod in late.pods:
            if not self._handlings[pod.uid].moves_first:  # it has only waited for its turn
                self._evict_as_usual([pod])
            elif keep:
                self._evictions.keep(pod.uid)  # `give_back` follows at the end of the drain
            elif late.delay >= Delay.MISSING:
                self._return(pod)
            else:
                self._stop_moving(pod)

    def _stranded_dependencies(self, late: Overdue) -> list[str]:
        """Return the workloads that the run has taken down in the namespace of a crashing replacement.

        They only return after the drain, so it has to finish. Return none if it cannot finish anyway.
        """
        pod = late.pods[0]
        if late.delay is not Delay.CRASHES or self._handlings[pod.uid].required or self._shared.has_failed_move:
            return []
        stranded = stranded_workloads(self._writer, self._run.history())
        neighbors = [name for name in stranded if name.startswith(f"{pod.namespace}/")]
        budgets = self._writer.budgets() if neighbors and not self._run.step.params.disable_eviction else ()
        is_blocked = any(each.covers(pod) and each.healthy - len(late.pods) < each.needed for each in budgets)
        return [] if is_blocked else neighbors

    def _stop_moving(self, pod: Pod) -> None:
        """Evict a pod without waiting for anything. Its replacement stays in place."""
        self._report_moved(pod)
        if lost_service_labels(pod):
            self.disconnector.expect(pod)  # a killed run has changed its Service labels, which have to be restored
        self._evictions.let_go(pod.uid, self._run.clock.now(), waits=False)

    def _return(self, pod: Pod) -> None:
        """Give a pod without a replacement back to its ReplicaSet, and evict it like any other.

        Source: `pkg/controller/disruption`: a PDB whose pods have no controller may allow no eviction.
        """
        record = pod.move or self._records.get(pod.uid)
        self._report_moved(pod)

        def give_back() -> Callable[[], None]:
            if record and self._writer.relabel(pod, record.labels, None):
                self._run.clock.sleep(SETTLED_S)
            return lambda: self._evict_as_usual([pod])

        self._run.guard()
        self._relabel(pod, give_back)

    def answered(self, pod: Pod, answer: EvictionAnswer, now: float) -> None:
        """Record the API server's answer to an eviction."""
        if pod.uid not in self._handlings:
            return
        if isinstance(answer, Evicted | Gone):
            self._moves.finish(pod, now)
        elif isinstance(answer, Denied):  # it keeps its share of `maxSurge`, so the others cannot move
            for other in self._moves.abandon(pod):
                if self._handlings[other.uid].required:
                    self._evictions.keep(other.uid)
                else:
                    self._evictions.let_go(other.uid, now)


def _raise(err: OrchestratorError) -> None:
    raise err
