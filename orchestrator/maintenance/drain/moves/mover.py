"""Carry out the moves of one node, as a part of the loop in `drain.eviction_loop`.

A move removes a pod's pod-template-hash label, so that its ReplicaSet starts a replacement while the pod still serves.
`pod.move_record` stores that on the pod. The pod is then `Released` for eviction, or `Kept` on the node if the
replacement fails. With `--move-first always`, `move_required` is set: the pod is never evicted without it.

`MoveQueue` decides which pod is next, and `Disconnector` takes a released pod out of its Services. A pod whose strategy
is not `moves_first` gets no replacement in advance: it only waits for its turn to be disconnected.

The `…_in_worker` methods send the requests. Each returns a callback, which the loop runs in its own thread.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from orchestrator.errors import ApiError, OrchestratorError, describe_error
from orchestrator.kube.admission import Refusal, is_refusal
from orchestrator.kube.protocols import Denied, Evicted, Gone
from orchestrator.maintenance.drain.context import DrainContext
from orchestrator.maintenance.drain.delays import FAILURES, NOT_CREATED, DelayReason
from orchestrator.maintenance.drain.events import (
    Kept,
    Notify,
    Released,
)
from orchestrator.maintenance.drain.eviction_queue import QueueView, State
from orchestrator.maintenance.drain.explanations import describe_unready
from orchestrator.maintenance.drain.kept_pods import FailedMove
from orchestrator.maintenance.drain.moves.disconnector import Disconnector
from orchestrator.maintenance.drain.moves.queue import MoveQueue, Overdue, WorkloadKey, workload_key
from orchestrator.maintenance.drain.namespaces import pods_in_namespaces
from orchestrator.maintenance.drain.rules.moved_pods import (
    HASH_LABEL,
    deployment_key_of,
    hash_only_record,
    lost_service_labels,
    record_of_move,
)
from orchestrator.maintenance.drain.stranded import stranded_workloads
from orchestrator.messages.text import names

if TYPE_CHECKING:
    from orchestrator.kube.model import Deployment, MoveRecord, Pod, PodChange
    from orchestrator.kube.protocols import EvictionAnswer

#: How long a ReplicaSet and the disruption controller take to react to a change of pods.
SETTLED_S = 2.0
#: Between two reads of a Deployment whose pod is moving: it may be scaled, changed or deleted in the meantime.
_READ_INTERVAL_S = 2.0
#: Failing moves end this long before the drain's deadline, so that it reports the failure instead of a timeout.
_KEEP_PODS_MARGIN_S = 2.0
#: The name of this feature, for the warning that a drain continues without it.
MOVES_DESCRIPTION = "starting replacements before eviction"


#: What a worker returns, for the loop to run in its own thread.
LoopCallback = Callable[[], None]
WorkerTask = Callable[[], LoopCallback | None]


@dataclass(frozen=True, slots=True)
class _DeploymentToRead:
    name: str
    stalled_replica_set: str | None  # its ReplicaSet, if that has not created the replacement


class Mover:
    """The pods of one node whose labels change before their eviction.

    A move begins in `_detach_from_replica_set`, and ends in one of these ways. All but the last release the pod.

        the replacement serves                         `_end_move_replaced`
        the old pod stops serving                      `_on_stopped_serving`
        the API server refuses to relabel the pod      `_on_move_refused`
        no replacement is created, or none is wanted   `_reattach_to_replica_set`
        the wait for it times out, or is cancelled     `_end_move_unreplaced`
        the replacement fails                          `_end_overdue_move` keeps the pod
    """

    def __init__(self, drain: DrainContext, evictions: QueueView, notify: Notify) -> None:
        pods = drain.pods_to_relabel
        self._drain = drain
        self._evictions = evictions
        self._notify = notify
        self._uids = {pod.uid for pod in pods}
        #: By UID, for the pods that have left their ReplicaSets, including those of an interrupted run.
        self._move_records = {pod.uid: hash_only_record(pod) for pod in pods if pod.move_record}
        self._next_read_at: dict[WorkloadKey, float] = {}  # by Deployment
        self._warned_namespaces: set[str] = set()
        self._relabels_in_flight = 0  # requests in progress that change labels outside of an eviction
        self._reported_as_moving: set[str] = set()  # UIDs of the pods that serve without their ReplicaSets
        self._moves = _create_queue(drain)
        self.disconnector = Disconnector(drain, evictions, self._moves, notify)
        for pod in pods:
            is_moving_and_serving = pod.move_record is not None and not lost_service_labels(pod)
            if is_moving_and_serving:
                self._report_move_started(pod)

    @property
    def has_relabeled(self) -> bool:
        """Whether a pod has left its ReplicaSet, and may still be on the node."""
        return bool(self._move_records) or self.disconnector.has_relabeled

    @property
    def is_relabeling(self) -> bool:
        """Whether a change of labels is in progress."""
        return self._relabels_in_flight > 0

    def _submit_relabel(self, pod: Pod, request: WorkerTask) -> None:
        """Run a request in a worker, and count it until the loop has run the callback that it returns."""
        self._relabels_in_flight += 1
        self._drain.workers.submit(pod.key, partial(self._relabel_in_worker, request))

    def _relabel_in_worker(self, request: WorkerTask) -> LoopCallback:
        try:
            callback = request()
        except OrchestratorError as err:
            return partial(self._on_relabel_failed, err)
        return partial(self._on_relabel_done, callback)

    def _on_relabel_done(self, callback: LoopCallback | None) -> None:
        self._relabels_in_flight -= 1
        if callback:
            callback()

    def _on_relabel_failed(self, err: OrchestratorError) -> None:
        self._relabels_in_flight -= 1
        raise err

    def close(self) -> None:
        """Let the drains of other nodes work on the same Deployments."""
        self._moves.close()

    def advance(self, now: float) -> None:
        """Start the moves that are due, and release the pods whose replacements serve or do not become ready."""
        for pod in self._moves.pop_replaced(now):
            self._end_move_replaced(pod)
        for overdue in self._moves.pop_overdue(now):
            self._give_up(overdue)
        for pod in self._moves.pop_unstarted_after_deadline(now):
            self._release(pod)
        for pod in self._moves.begin_moves(now):
            self._detach_from_replica_set(pod)
        for pod in self._moves.begin_disconnects(now):
            self.disconnector.mark_for_disconnect(pod)
            self._release(pod)
        self._read_deployments(now)

    def next_at(self, now: float) -> float | None:
        """Return when `advance` is due without any event; None if it is not."""
        return self._moves.next_at(now)

    def pod_changed(self, change: PodChange, now: float) -> None:
        """Record a change of any pod. A pod that does not serve any more has nothing to wait for."""
        has_stopped_serving = self._moves.pod_changed(change, now)
        if has_stopped_serving:
            self._on_stopped_serving(change.pod)

    def _on_stopped_serving(self, pod: Pod) -> None:
        self._report_move_ended(pod)
        self.disconnector.unmark(pod)
        self._release(pod)
        is_deleted = pod.deleting_since is not None  # by somebody else, or through an EvictionRequest
        if is_deleted and self.disconnector.is_disconnected(pod):
            self._submit_relabel(pod, partial(self.disconnector.restore_service_labels, pod))

    def starting_replacements(self) -> tuple[Pod, ...]:
        """Return the replacements that moving pods wait for."""
        return self._moves.unready_replacements()

    def _detach_from_replica_set(self, pod: Pod) -> None:
        record = record_of_move(
            pod, self._moves.serving_before(pod), self._drain.run.run_id, self._drain.run.clock.wall()
        )
        self._drain.run.guard()
        self._drain.run.emit("pod.moving", level="debug", pod=pod.key, deployment=deployment_key_of(pod))
        self._report_move_started(pod)
        self._move_records[pod.uid] = record  # the request may take effect even if it fails
        self._submit_relabel(pod, partial(self._detach_in_worker, pod, record))

    def _detach_in_worker(self, pod: Pod, record: MoveRecord) -> LoopCallback:
        try:
            detached = self._drain.writer.relabel(pod, {HASH_LABEL: None}, record)
        except ApiError as err:
            if not is_refusal(err) or self._drain.strategy(pod).move_required:
                raise
            return partial(self._on_move_refused, pod, describe_error(err))
        return partial(self._on_detached, detached)

    def _on_detached(self, pod: Pod | None) -> None:
        if pod:  # otherwise, the watch reports that it is gone
            self._moves.left_replica_set(pod, self._drain.run.clock.now())

    def _on_move_refused(self, pod: Pod, why: str) -> None:
        """Evict a pod that may not move, and the others of its Deployment. Other workloads still move."""
        if pod.namespace not in self._warned_namespaces:
            self._warned_namespaces.add(pod.namespace)
            self._drain.warn_continuing_without(MOVES_DESCRIPTION, why)
        del self._move_records[pod.uid]
        self._report_move_ended(pod)
        unstarted = self._moves.abandon(pod)
        for each in (pod, *unstarted):
            self._release(each)

    def _release(self, pod: Pod, *, has_waited: bool = False) -> None:
        """Hand a pod to the eviction queue. A workload's last ready pod waits there, unless it already `has_waited`."""
        self._notify(Released(pod, has_waited=has_waited))

    def _report_move_started(self, pod: Pod) -> None:
        self._reported_as_moving.add(pod.uid)
        self._drain.run.emit("availability.moving", pod=pod.key, deployment=deployment_key_of(pod))

    def _report_move_ended(self, pod: Pod, *, replaced: bool = False) -> None:
        """Report the end of a move, once. Until then, the report of the run counts the pod as available."""
        if pod.uid in self._reported_as_moving:
            self._reported_as_moving.remove(pod.uid)
            self._drain.run.emit("availability.moved", pod=pod.key, replaced=replaced)

    def _read_deployments(self, now: float) -> None:
        """Read the Deployments of the moving pods again, with one request for each namespace."""
        for namespace, due in self._pop_due_deployments(now).items():
            self._drain.workers.submit("read", partial(self._read_deployments_in_worker, namespace, due))

    def _pop_due_deployments(self, now: float) -> dict[str, list[_DeploymentToRead]]:
        """Return the Deployments to read now, by namespace. Their pods wait for an eviction or a replacement."""
        keys = [workload_key(pod) for pod in self._detached_pods_awaiting_eviction()]
        stalled_replica_set_by_deployment = dict(self._moves.deployments_awaiting_pods())
        keys.extend(stalled_replica_set_by_deployment.keys())

        due_by_namespace: dict[str, list[_DeploymentToRead]] = defaultdict(list)
        for key in keys:
            read_at = self._next_read_at.setdefault(key, now + _READ_INTERVAL_S)
            if read_at <= now:
                self._next_read_at[key] = math.inf  # not again until this read has finished
                namespace, name = key
                due_by_namespace[namespace].append(_DeploymentToRead(name, stalled_replica_set_by_deployment.get(key)))
        return due_by_namespace

    def _detached_pods_awaiting_eviction(self) -> list[Pod]:
        """Return the pods outside their ReplicaSets that only wait for their eviction, such as for a PDB."""
        if not self.has_relabeled:
            return []
        return [pod for pod in self._evictions.pods_in(State.QUEUED) if pod.move_record and pod.uid in self._uids]

    def _read_deployments_in_worker(self, namespace: str, due: Sequence[_DeploymentToRead]) -> LoopCallback:
        """Read these Deployments, and why their stalled ReplicaSets create no pods."""
        deployments = {each.name: each for each in self._drain.writer.deployments(namespace)}
        refusals = {}
        for each in due:
            if each.stalled_replica_set is not None:
                refusals[each.name] = self._drain.writer.creation_failure(namespace, each.stalled_replica_set)

        def update() -> None:
            for each in due:
                self._on_deployment_read((namespace, each.name), deployments.get(each.name), refusals.get(each.name))

        return update

    def _on_deployment_read(self, key: WorkloadKey, deployment: Deployment | None, refusal: Refusal | None) -> None:
        now = self._drain.run.clock.now()
        self._next_read_at[key] = now + _READ_INTERVAL_S
        cancelled = self._moves.update_deployment(key, deployment, refusal, now)
        if deployment is not None and deployment.replicas == 0:
            # Return the pods, so that the ReplicaSet deletes them. Their PDB would block an eviction.
            queued_for_eviction = [pod for pod in self._detached_pods_awaiting_eviction() if workload_key(pod) == key]
            for pod in (*cancelled, *queued_for_eviction):
                self.disconnector.unmark(pod)
                self._reattach_to_replica_set(pod)
        else:
            for pod in cancelled:
                self._end_move_unreplaced(pod)

    def _give_up(self, overdue: Overdue) -> None:
        """Stop waiting for a Deployment's replacements. Keep its old pods if the new ones fail, or else evict them."""
        stranded = self._stranded_dependencies(overdue)
        # The replacement may need a "stranded" workload: one that is down until the uncordon, such as its database.
        # Keeping the old pods would then block the drain, and so the uncordon, forever.
        evicts_to_break_deadlock = bool(stranded) and self._pdbs_allow_evicting(overdue.pods)
        keep = overdue.keep and not evicts_to_break_deadlock

        name = f"{overdue.deployment.namespace}/{overdue.deployment.name}"
        if keep:
            self._record_failure(name, overdue)
        elif evicts_to_break_deadlock:
            self._warn_unreplaced(
                name, f"it is crashing, and may need what is down until the uncordon: {names(stranded)}"
            )
        elif why := self._why_unreplaced(overdue):
            self._warn_unreplaced(name, why)
        for pod in overdue.pods:
            self._end_overdue_move(pod, overdue.delay, keep=keep)

    def _end_overdue_move(self, pod: Pod, delay: DelayReason, *, keep: bool) -> None:
        if not self._drain.strategy(pod).moves_first:  # it has only waited for its turn to leave its Services
            self._release(pod)
        elif keep:
            self._notify(Kept(pod))  # `finish_or_revert_moves` ends its move after the drain
        elif delay in NOT_CREATED:  # without a new pod, the PDB needs the old one to have a controller
            self._reattach_to_replica_set(pod)
        else:
            self._end_move_unreplaced(pod)

    def _warn_unreplaced(self, deployment: str, why: str) -> None:
        self._drain.warn_continuing_without(f"a Ready new pod of Deployment {deployment}", why)

    def _record_failure(self, deployment: str, overdue: Overdue) -> None:
        new_node = overdue.new[0].node if overdue.new else ""
        why = f"{FAILURES[overdue.delay]}: {overdue.message}" + (f" (on {new_node})" if new_node else "")
        working = [pod.key for pod in overdue.pods if self._drain.strategy(pod).moves_first]
        self._drain.kept.failed[deployment] = FailedMove(working, why)
        self._drain.warn_continuing_without(f"evicting {deployment}", why)

    def _why_unreplaced(self, overdue: Overdue) -> str:
        unready_replacements = overdue.new
        if not unready_replacements and overdue.delay is DelayReason.STARTING:
            return ""  # time is up, but no new pod is unready or missing
        unready = describe_unready(unready_replacements, self._drain.run.clock.wall())
        return unready or overdue.message or "no new pod was created"

    def _stranded_dependencies(self, overdue: Overdue) -> list[str]:
        """Return the workloads that a crashing replacement may need, and that finishing the drain would bring back.

        Any workload counts that the run has taken down in the same namespace.
        """
        if overdue.delay is not DelayReason.CRASHES:
            return []
        pod = overdue.pods[0]
        drain_cannot_finish = self._drain.strategy(pod).move_required or self._drain.shared.has_failed_move
        if drain_cannot_finish:
            return []
        stranded = stranded_workloads(self._drain.writer, self._drain.run.read_history())
        return [name for name in stranded if name.startswith(f"{pod.namespace}/")]

    def _pdbs_allow_evicting(self, pods: Sequence[Pod]) -> bool:
        """Return whether all these pods of one Deployment can go without a replacement."""
        if self._drain.params.disable_eviction:
            return True
        covering = [budget for budget in self._drain.writer.budgets() if budget.covers(pods[0])]
        return all(budget.healthy - len(pods) >= budget.needed for budget in covering)

    def _end_move_replaced(self, pod: Pod) -> None:
        self.disconnector.mark_for_disconnect(pod)
        self._report_move_ended(pod, replaced=True)
        self._release(pod, has_waited=True)

    def _end_move_unreplaced(self, pod: Pod) -> None:
        """End a move, and queue the pod for eviction without another wait for a replacement."""
        self._report_move_ended(pod)
        if lost_service_labels(pod):  # a killed run has changed them, and they have to be restored
            self.disconnector.mark_for_disconnect(pod)
        self._release(pod, has_waited=True)

    def _reattach_to_replica_set(self, pod: Pod) -> None:
        """Give a pod without a replacement back to its ReplicaSet, and evict it like any other.

        Source: `pkg/controller/disruption`: a PDB whose pods have no controller may allow no eviction.
        """
        record = pod.move_record or self._move_records.get(pod.uid)
        self._report_move_ended(pod)
        self._drain.run.guard()
        self._submit_relabel(pod, partial(self._reattach_in_worker, pod, record))

    def _reattach_in_worker(self, pod: Pod, record: MoveRecord | None) -> LoopCallback:
        if record:
            reattached = self._drain.writer.relabel(pod, record.labels, record=None)
            if reattached:  # otherwise, the pod is gone
                self._drain.run.clock.sleep(SETTLED_S)
        return partial(self._release, pod)

    def answered(self, pod: Pod, answer: EvictionAnswer, now: float) -> None:
        """Record the API server's answer to an eviction."""
        if pod.uid not in self._uids:
            return
        if isinstance(answer, Evicted | Gone):
            self._moves.finish(pod, now)
        elif isinstance(answer, Denied):
            # The pod stays and still counts against `maxSurge`, so the Deployment's other pods cannot move.
            unstarted = self._moves.abandon(pod)
            for other in unstarted:
                if self._drain.strategy(other).move_required:
                    self._notify(Kept(other))
                else:
                    self._release(other)


def _create_queue(drain: DrainContext) -> MoveQueue:
    pods = drain.pods_to_relabel
    deadline = math.inf if drain.run.deadline is None else drain.run.deadline
    return MoveQueue(
        [(pod, drain.strategy(pod)) for pod in pods],
        pods_in_namespaces(drain.writer, {pod.namespace for pod in pods}),
        max_starting=drain.params.parallel,
        replacement_timeout_s=drain.params.replacement_timeout_s,
        waits_end_at=drain.waits_end_at,
        keep_pods_deadline=deadline - _KEEP_PODS_MARGIN_S,
        now=drain.run.clock.now(),
        deployment_locks=drain.shared.deployment_locks,
    )
