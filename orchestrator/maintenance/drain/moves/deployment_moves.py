"""Track one Deployment while its pods move: which of them serve, and why replacements are late. Pure.

To *move* a pod is to detach it from its ReplicaSet, wait for the replacement, and then evict it.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING

from orchestrator.maintenance.drain.delays import DelayReason, delay_of, max_delay_s

if TYPE_CHECKING:
    from orchestrator.kube.admission import Refusal
    from orchestrator.kube.model import Deployment, Pod
    from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy


class MoveState(StrEnum):
    """The progress of one pod."""

    WAITING = "waiting"  # in its ReplicaSet
    DETACHING = "detaching"  # the request to leave its ReplicaSet is in progress
    REPLACING = "replacing"  # serves until a new pod does
    EVICTABLE = "evictable"  # may leave its Services, and be evicted
    DONE = "done"  # terminating, or left to an ordinary eviction


IN_PROGRESS = (MoveState.DETACHING, MoveState.REPLACING, MoveState.EVICTABLE)


@dataclass(slots=True, eq=False)
class MovingPod:
    """An old pod that has to leave the node."""

    pod: Pod
    strategy: EvictionStrategy
    state: MoveState


@dataclass(slots=True, eq=False)
class DeploymentMoves:
    """The pods of one Deployment."""

    deployment: Deployment
    propagation_s: float  # how long it takes until every kube-proxy sends connections to a ready pod
    moves: dict[str, MovingPod] = field(default_factory=dict)  # by UID
    pods: dict[str, Pod] = field(default_factory=dict)  # the pods of its ReplicaSets, by UID
    ready_at: dict[str, float] = field(default_factory=dict)  # UID -> when one of these was first seen ready
    unready_before: frozenset[str] = frozenset()  # UIDs of pods that were unready before the moves: not replacements
    serving_before: int = 0  # how many pods served when the moves began
    progress_at: float = -math.inf  # when a move last began, or a replacement became ready
    refusal: Refusal | None = None  # why its ReplicaSet cannot create pods
    delay: DelayReason = DelayReason.STARTING
    delayed_since: float = -math.inf

    @property
    def key(self) -> tuple[str, str]:
        """The namespace and the name of the Deployment."""
        return self.deployment.namespace, self.deployment.name

    @property
    def surge_limit(self) -> int:
        """How many pods may be out of their ReplicaSets. Pods beyond `replicas` belong to a rollout, and count."""
        rollout_pods = max(0, self.deployment.pods - self.deployment.replicas)
        return max(1, self.deployment.max_surge - rollout_pods)  # one may go even if a rollout uses all of maxSurge

    @property
    def min_ready_s(self) -> float:
        """How long a new pod has to be ready before it counts."""
        return max(self.propagation_s, self.deployment.min_ready_s)

    @property
    def unready_replacements(self) -> tuple[Pod, ...]:
        """The replacements that are not ready."""
        return tuple(pod for uid, pod in self.pods.items() if not pod.ready and uid not in self.unready_before)

    @property
    def awaiting_replacement_count(self) -> int:
        """How many of its pods wait for a replacement."""
        return len(self.moves_in(MoveState.DETACHING, MoveState.REPLACING))

    def moves_in(self, *states: MoveState) -> list[MovingPod]:
        """Return the moves that are in one of these states."""
        return [move for move in self.moves.values() if move.state in states]

    def surplus_serving(self, now: float) -> int:
        """Return how many more pods serve now than before the moves. That many old pods may be evicted.

        With 3 pods before, and now 2 detached ones and 2 in the ReplicaSet, the surplus is 1.
        """
        ready_long_enough = sum(now - at >= self.min_ready_s for at in self.ready_at.values())
        return self._surplus(ready_in_replica_sets=ready_long_enough)

    @property
    def has_ready_replacement(self) -> bool:
        """Whether a new pod is ready, even if not yet for `min_ready_s`."""
        return self._surplus(ready_in_replica_sets=len(self.ready_at)) > 0

    def _surplus(self, *, ready_in_replica_sets: int) -> int:
        serving_now = ready_in_replica_sets + self.awaiting_replacement_count  # detached pods still serve
        return max(0, serving_now - self.serving_before)

    @property
    def ready_siblings(self) -> tuple[Pod, ...]:
        """Its ready pods that stay."""
        return tuple(self.pods[uid] for uid in self.ready_at if uid not in self.moves)

    def replaced_moves(self, now: float) -> list[MovingPod]:
        """Return the moves whose old pods are no longer needed."""
        return self.moves_in(MoveState.REPLACING)[: self.surplus_serving(now)]

    def add_move(self, pod: Pod, strategy: EvictionStrategy) -> None:
        """Add a pod that has to leave the node. If it is already detached, continue from the baseline in its record."""
        state = MoveState.WAITING
        if record := pod.move_record:
            state = MoveState.REPLACING
            self.serving_before = max(self.serving_before, record.serving)
        self.moves[pod.uid] = MovingPod(pod, strategy, state)

    def begin_round(self) -> None:
        """Record the baseline against which the replacements of the next moves are counted."""
        self.serving_before = len(self.ready_at)
        self.unready_before = frozenset(uid for uid, pod in self.pods.items() if not pod.ready)

    def restart_timers(self, now: float) -> None:
        """Begin a new wait for replacements."""
        self.progress_at = self.delayed_since = now
        self.update_delay(now)

    def forget_pod(self, pod: Pod) -> None:
        """Stop counting a pod as one of its ReplicaSets."""
        self.pods.pop(pod.uid, None)
        self.ready_at.pop(pod.uid, None)

    def record_pod(self, pod: Pod, now: float, *, gone: bool = False) -> None:
        """Record the state of one of its pods."""
        move = self.moves.get(pod.uid)
        is_detached = pod.move_record is not None or (move is not None and move.state in IN_PROGRESS)
        is_ending = gone or pod.finished or pod.deleting_since is not None
        if is_detached or is_ending:
            self.forget_pod(pod)
            return
        self.pods[pod.uid] = pod
        if not pod.ready:
            self.ready_at.pop(pod.uid, None)
        elif pod.uid not in self.ready_at:
            self.ready_at[pod.uid] = now
            self.progress_at = max(now, self.progress_at)

    def delay_deadline(self, strategy: EvictionStrategy) -> float:
        """Return when the current delay will have lasted too long."""
        rollout_may_stop_all = self.deployment.max_unavailable >= self.serving_before
        return self.delayed_since + max_delay_s(self.delay, strategy, rollout_may_stop_all=rollout_may_stop_all)

    def update_delay(self, now: float) -> None:
        """Find out why the replacements are late, and since when."""
        if self.has_ready_replacement:
            delay = DelayReason.STARTING
        else:
            delay = delay_of(self.unready_replacements, self.refusal)
        if delay is not self.delay:
            self.delay = delay
            self.delayed_since = now
