"""The moves of one node: which pod leaves its ReplicaSet next, and which may be evicted now. Pure.

The queue only decides. `drain.moves.mover` reports events and the time to it, and sends the requests.

- To *move* a pod is to detach it from its ReplicaSet by changing its labels, wait for the replacement, and evict it.
  Its states are WAITING, DETACHING, REPLACING, EVICTABLE and DONE.
- To *disconnect* a pod is to take it out of its Services, and evict it without waiting for a replacement. That also
  detaches it, so it counts against its Deployment's `maxSurge` like a move.
- `move_required` stands for `--move-first always`: the pod is never evicted before its replacement serves.
- A *delay* is why a replacement is not ready. `FAILURES` are those that an eviction cannot fix, such as a crash loop.
"""

from __future__ import annotations

import math
from collections import defaultdict
from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestrator.maintenance.drain.delays import FAILURES, NOT_CREATED, DelayReason
from orchestrator.maintenance.drain.moves.deployment_moves import IN_PROGRESS, DeploymentMoves, MoveState, MovingPod
from orchestrator.maintenance.drain.rules.moved_pods import deployment_of, replica_set_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, MutableMapping

    from orchestrator.kube.admission import Refusal
    from orchestrator.kube.model import Deployment, Pod, PodChange
    from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy

#: From the moment at which a new pod is listed in an EndpointSlice until every kube-proxy sends it connections.
PROPAGATION_S = 1.0
#: The time recorded for pods that were ready all along, so that they count as serving without a wait.
_LONG_AGO = -math.inf

WorkloadKey = tuple[str, str]  # the namespace and the name of a Deployment


@dataclass(frozen=True, slots=True)
class Overdue:
    """A Deployment whose moves have ended, because its replacements do not become ready."""

    deployment: Deployment
    pods: tuple[Pod, ...]  # the old pods
    delay: DelayReason
    new: tuple[Pod, ...]  # the replacements that are not ready
    refusal: Refusal | None  # why there are none
    keep: bool  # the old pods must not be evicted

    @property
    def message(self) -> str:
        """What Kubernetes reports about the replacement."""
        if self.new:
            return self.new[0].waiting_reason_and_message
        return self.refusal.message if self.refusal else ""


class MoveQueue:
    """The moves of one node. `now` is always on the same clock."""

    def __init__(
        self,
        pods: Iterable[tuple[Pod, EvictionStrategy]],  # the pods whose labels change
        namespace_pods: Iterable[Pod],  # all pods of their namespaces, including themselves
        *,
        max_starting: int,  # how many pods may start concurrently, of all Deployments together
        replacement_timeout_s: float,  # how long a Deployment waits for its next replacement at most; 0 for no limit
        waits_end_at: float,  # when all stop waiting, to leave time for the evictions
        keep_pods_deadline: float = math.inf,  # when those with failing replacements stop waiting
        now: float,
        deployment_locks: MutableMapping[WorkloadKey, object],  # Deployment -> its queue; shared by all drains
    ) -> None:
        self._max_starting = max_starting
        self._replacement_timeout_s = replacement_timeout_s
        self._waits_end_at = waits_end_at
        self._keep_pods_deadline = keep_pods_deadline
        self._deployment_locks = deployment_locks
        self._workloads = _group_by_deployment(pods, namespace_pods)
        self._workload_by_pod_uid = {uid: workload for workload in self._workloads.values() for uid in workload.moves}
        for workload in self._workloads.values():
            workload.restart_timers(now)

    # ---- what to do now ----------------------------------------------------------------------------------------------

    def begin_moves(self, now: float) -> Iterator[Pod]:
        """Yield the pods that leave their ReplicaSets now."""
        used_slots = sum(workload.awaiting_replacement_count for workload in self._workloads.values())
        free_slots = self._max_starting - used_slots
        for workload in self._workloads.values():
            waiting = [move for move in workload.moves_in(MoveState.WAITING) if move.strategy.moves_first]
            in_time = [move for move in waiting if now < self._waits_end_at or move.strategy.move_required]
            with_slot = in_time[: max(0, free_slots)]
            for move in self._reserve_surge(workload, with_slot):
                free_slots -= 1
                move.state = MoveState.DETACHING
                workload.forget_pod(move.pod)
                yield move.pod

    def pop_replaced(self, now: float) -> Iterator[Pod]:
        """Yield the moving pods that may be evicted, because as many others serve as before."""
        for workload in self._workloads.values():
            for move in workload.replaced_moves(now):
                move.state = MoveState.EVICTABLE
                workload.update_delay(now)
                yield move.pod

    def begin_disconnects(self, now: float) -> Iterator[Pod]:
        """Yield the pods that need no replacement first, and whose turn it is to leave their Services."""
        for workload in self._workloads.values():
            waiting = [move for move in workload.moves_in(MoveState.WAITING) if not move.strategy.moves_first]
            for move in self._reserve_surge(workload, waiting):
                move.state = MoveState.EVICTABLE
                workload.forget_pod(move.pod)
                yield move.pod

    def _reserve_surge(self, workload: DeploymentMoves, waiting: list[MovingPod]) -> list[MovingPod]:
        """Lock the Deployment, and return the moves that fit into `maxSurge`; none if another drain has the lock.

        If no other move of the Deployment is in progress, these begin a new round.
        """
        in_progress = workload.moves_in(*IN_PROGRESS)
        free_surge = max(0, workload.surge_limit - len(in_progress))
        due = waiting[:free_surge]
        if not due:
            return []
        has_lock = self._try_lock(workload)
        if not has_lock:
            return []
        if not in_progress:
            workload.begin_round()
        return due

    def pop_overdue(self, now: float) -> Iterator[Overdue]:
        """Yield the Deployments that have waited too long for their replacements."""
        for workload in self._workloads.values():
            if now >= self._gives_up_at(workload):
                strategy = workload.moves_in(MoveState.REPLACING)[0].strategy
                keep = strategy.move_required or _is_unaccepted_failure(workload.delay, strategy)
                pods = self._end_moves(workload, MoveState.WAITING, MoveState.REPLACING)
                yield Overdue(
                    workload.deployment, pods, workload.delay, workload.unready_replacements, workload.refusal, keep
                )

    def pop_unstarted_after_deadline(self, now: float) -> Iterator[Pod]:
        """Yield the pods whose turn has not come in time. They are evicted as usual."""
        if now < self._waits_end_at:
            return
        for workload in self._workloads.values():
            for move in workload.moves_in(MoveState.WAITING):
                if not move.strategy.move_required:
                    move.state = MoveState.DONE
                    yield move.pod

    def next_at(self, now: float) -> float | None:
        """Return the first time after `now` at which something is due without an event; None if there is none."""
        times = []
        for workload in self._workloads.values():
            if workload.moves_in(MoveState.REPLACING):
                settle_times = (at + workload.min_ready_s for at in workload.ready_at.values())
                times += [at for at in settle_times if at > now]
                immediately = math.nextafter(now, math.inf)  # even if it is overdue, the result must be after `now`
                times.append(max(self._gives_up_at(workload), immediately))
            if workload.moves_in(MoveState.WAITING) and now < self._waits_end_at:
                times.append(self._waits_end_at)
        return min((at for at in times if at < math.inf), default=None)

    def _gives_up_at(self, workload: DeploymentMoves) -> float:
        """Return when a Deployment stops waiting for its next replacement.

        With `--move-first always`, only a lasting failure of the replacement ends the wait. Otherwise, it ends when
        the current delay has lasted too long, when there is no progress for too long, or when the drain is out of time.
        """
        replacing = workload.moves_in(MoveState.REPLACING)
        if not replacing:
            return math.inf
        strategy = replacing[0].strategy
        delay_deadline = workload.delay_deadline(strategy)
        if strategy.move_required:
            return delay_deadline if workload.delay in FAILURES else math.inf
        progress_deadline = workload.progress_at + (self._replacement_timeout_s or math.inf)
        # Pods that will be kept need no time to terminate, so they can wait until the end of the drain.
        keeps_old_pods = _is_unaccepted_failure(workload.delay, strategy)
        drain_deadline = self._keep_pods_deadline if keeps_old_pods else self._waits_end_at
        return min(delay_deadline, progress_deadline, drain_deadline)

    # ---- what has happened -------------------------------------------------------------------------------------------

    def left_replica_set(self, pod: Pod, now: float) -> None:
        """Record that `pod` has left its ReplicaSet."""
        workload = self._workload_by_pod_uid[pod.uid]
        move = workload.moves[pod.uid]
        if move.state is MoveState.DETACHING:
            move.pod = pod
            move.state = MoveState.REPLACING
            workload.restart_timers(now)

    def finish(self, pod: Pod, now: float) -> None:
        """Record that `pod` is terminating or no longer ready, so that the next pod of its Deployment may begin.

        Source: `pkg/controller/controller_utils.go`, FilterActivePods: a Deployment does not count terminating pods.
        """
        workload = self._workload_by_pod_uid[pod.uid]
        workload.moves[pod.uid].state = MoveState.DONE
        self._unlock_if_idle(workload)
        for other in self._workloads.values():
            if other.delay is DelayReason.QUOTA and other.deployment.namespace == pod.namespace:
                other.delayed_since = now  # the quota will have room again

    def abandon(self, refused: Pod) -> tuple[Pod, ...]:
        """Record that a change of this pod is refused. Return the pods of its Deployment that have not begun."""
        workload = self._workload_by_pod_uid[refused.uid]
        workload.moves[refused.uid].state = MoveState.DONE
        workload.record_pod(refused, _LONG_AGO)  # if it is still in its ReplicaSet, it counts again at once
        return self._end_moves(workload, MoveState.WAITING)

    def pod_changed(self, change: PodChange, now: float) -> bool:
        """Record a change of any pod. Return True if one of this queue's pods does not serve any more."""
        pod = change.pod
        # By UID first: a pod that was returned to its ReplicaSet may not show its Deployment for a moment.
        workload = self._workload_by_pod_uid.get(pod.uid) or self._workloads.get(workload_key(pod))
        if workload is None:
            return False
        stopped = pod.uid in workload.moves and _ends_move(change, workload.delay)
        if stopped:
            self.finish(pod, now)
        workload.record_pod(pod, now, gone=change.gone)
        workload.update_delay(now)
        return stopped

    def update_deployment(
        self, key: WorkloadKey, deployment: Deployment | None, refusal: Refusal | None, now: float
    ) -> tuple[Pod, ...]:
        """Record the Deployment as it is now. Return the pods that stop moving, because it allows no extra pod."""
        workload = self._workloads[key]
        if deployment is None or deployment.max_surge < 1 or deployment.replicas == 0:
            return self._end_moves(workload, MoveState.WAITING, MoveState.REPLACING)
        workload.deployment = deployment
        workload.refusal = refusal
        workload.serving_before = min(workload.serving_before, deployment.replicas)
        workload.update_delay(now)
        return ()

    def close(self) -> None:
        """Let the drains of other nodes work on all Deployments of this one."""
        for workload in self._workloads.values():
            self._end_moves(workload, *IN_PROGRESS)

    def _end_moves(self, workload: DeploymentMoves, *states: MoveState) -> tuple[Pod, ...]:
        ended = workload.moves_in(*states)
        for move in ended:
            move.state = MoveState.DONE
        self._unlock_if_idle(workload)
        return tuple(move.pod for move in ended)

    def _try_lock(self, workload: DeploymentMoves) -> bool:
        """Reserve the Deployment for this queue. Return False if another queue has it."""
        return self._deployment_locks.setdefault(workload.key, self) is self

    def _unlock_if_idle(self, workload: DeploymentMoves) -> None:
        if not workload.moves_in(*IN_PROGRESS) and self._deployment_locks.get(workload.key) is self:
            del self._deployment_locks[workload.key]

    # ---- questions ---------------------------------------------------------------------------------------------------

    def deployments_awaiting_pods(self) -> Iterator[tuple[WorkloadKey, str | None]]:
        """Yield the Deployments that wait for a replacement, each with its ReplicaSet if that has not created one."""
        for key, workload in self._workloads.items():
            if moves := workload.moves_in(MoveState.REPLACING):
                replica_set = replica_set_of(moves[0].pod) if workload.delay in NOT_CREATED else None
                yield key, replica_set

    def serving_before(self, pod: Pod) -> int:
        """Return how many pods of the Deployment served when its moves began."""
        return self._workload_by_pod_uid[pod.uid].serving_before

    def surge_rounds(self, pod: Pod) -> int:
        """Return in how many rounds `maxSurge` lets the Deployment's pods leave the node."""
        workload = self._workload_by_pod_uid[pod.uid]
        return math.ceil(len(workload.moves) / workload.surge_limit)

    def ready_siblings(self, pod: Pod) -> tuple[Pod, ...]:
        """Return the ready pods of the Deployment that stay."""
        return self._workload_by_pod_uid[pod.uid].ready_siblings

    def unready_replacements(self) -> tuple[Pod, ...]:
        """Return the replacements that moving pods wait for."""
        pods: list[Pod] = []
        for workload in self._workloads.values():
            if workload.moves_in(MoveState.REPLACING):
                pods += workload.unready_replacements
        return tuple(pods)


def replaced_pods(
    detached: Iterable[tuple[Pod, EvictionStrategy]], namespace_pods: Iterable[Pod]
) -> dict[str, tuple[Pod, ...]]:
    """Return UID -> ready siblings, for each detached pod that has a ready replacement, however new."""
    return {
        move.pod.uid: workload.ready_siblings
        for workload in _group_by_deployment(detached, namespace_pods).values()
        for move in workload.replaced_moves(now=math.inf)  # by then, every ready pod is past `min_ready_s`
    }


def _group_by_deployment(
    pods: Iterable[tuple[Pod, EvictionStrategy]], namespace_pods: Iterable[Pod]
) -> dict[WorkloadKey, DeploymentMoves]:
    workloads: dict[WorkloadKey, DeploymentMoves] = {}
    for pod, strategy in sorted(pods, key=_startup_s, reverse=True):  # the slowest get the first slots
        assert strategy.deployment is not None  # noqa: S101  no other pod has its labels changed
        workload = workloads.setdefault(workload_key(pod), DeploymentMoves(strategy.deployment, PROPAGATION_S))
        workload.add_move(pod, strategy)

    members = defaultdict(list)
    for pod in namespace_pods:
        members[workload_key(pod)].append(pod)
    for key, workload in workloads.items():
        for pod in members[key]:
            workload.record_pod(pod, _LONG_AGO)
    return workloads


def _ends_move(change: PodChange, delay: DelayReason) -> bool:
    """Return whether an old pod has stopped serving, so that it need not wait for its replacement."""
    pod = change.pod
    is_terminating = change.gone or pod.finished or pod.deleting_since is not None
    replacement_is_failing = delay in FAILURES
    is_worth_keeping = pod.ready or replacement_is_failing  # an unready pod may recover, unlike such a replacement
    return is_terminating or not is_worth_keeping


def _is_unaccepted_failure(delay: DelayReason, strategy: EvictionStrategy) -> bool:
    """Return whether the replacement fails, and the user has not accepted an eviction despite that."""
    return delay in FAILURES and not strategy.accepts_outage


def _startup_s(move: tuple[Pod, EvictionStrategy]) -> float:
    _, strategy = move
    return strategy.startup_s or 0.0


def workload_key(pod: Pod) -> WorkloadKey:
    """Return the namespace and the name of the pod's Deployment."""
    return pod.namespace, deployment_of(pod)
