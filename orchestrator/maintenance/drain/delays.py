"""Determine why the replacement of a pod is late, how long to wait for it, and what to do then. Pure.

A drain moves a pod by detaching it from its ReplicaSet, so that the replacement starts while the old pod still serves.
If the wait runs out for one of the `FAILURES`, an eviction would not help, so the old pod stays on the node.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from enum import IntEnum, auto
from typing import TYPE_CHECKING

from orchestrator.kube.admission import Refusal, RefusedBy
from orchestrator.kube.model import IMAGE_ERRORS, START_ERRORS

if TYPE_CHECKING:
    from orchestrator.kube.model import Pod
    from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy

#: Source: `k8s.io/api/core/v1/types.go`: `SchedulerError` is an internal error of the scheduler.
_SCHEDULER_UNDECIDED = frozenset({"", "SchedulerError"})
#: A container that crashes is `Running` for a moment between its back-offs. After this many restarts, that counts too.
_CRASH_LOOP_RESTARTS = 2
#: A running pod gets this multiple of the last startup time to become ready, and at least this many seconds.
_START_TIME_FACTOR = 3
_MIN_START_S = 10.0


class DelayReason(IntEnum):
    """Why a replacement is not ready, the most hopeful first."""

    STARTING = auto()
    NOT_READY = auto()  # it runs, but its readiness probe fails
    SCHEDULING = auto()  # the scheduler has not decided yet whether a node fits
    GATED = auto()  # it has a scheduling gate, which a queue such as Kueue may keep until the old pod is gone
    NO_NODE = auto()
    CRASHES = auto()
    CANNOT_START = auto()
    NO_IMAGE = auto()
    MISSING = auto()  # the ReplicaSet has not created it, and has not said why
    QUOTA = auto()
    WEBHOOK_DOWN = auto()
    NOT_ADMITTED = auto()


#: The delays in which the replacement does not exist.
NOT_CREATED = frozenset({DelayReason.MISSING, DelayReason.QUOTA, DelayReason.WEBHOOK_DOWN, DelayReason.NOT_ADMITTED})
#: The delays that an eviction does not fix, so that the drain keeps the working pod.
FAILURES = {
    DelayReason.CRASHES: "its replacement is crashing, possibly because of a lock that the old pod holds",
    DelayReason.CANNOT_START: "its replacement cannot start",
    DelayReason.NO_IMAGE: "its replacement cannot pull its image",
    DelayReason.WEBHOOK_DOWN: "its replacement cannot be created",
    DelayReason.NOT_ADMITTED: "its replacement is rejected by admission control",
}
#: How long a delay may last. The kubelet repeats a pull or a start after 10, 20 and 40 s. A crash gets more time,
#: because its cause may be a database that is leaving the same node.
_WAIT_LIMITS_S = {
    DelayReason.SCHEDULING: 60.0,  # the scheduler may be busy, or electing a leader
    DelayReason.GATED: 15.0,
    DelayReason.NO_NODE: 15.0,
    DelayReason.CRASHES: 60.0,
    DelayReason.CANNOT_START: 30.0,
    DelayReason.NO_IMAGE: 30.0,
    DelayReason.MISSING: 60.0,  # the controller manager may be busy, or electing a leader
    DelayReason.QUOTA: 15.0,
    DelayReason.NOT_ADMITTED: 10.0,
}
_REFUSALS = {RefusedBy.QUOTA: DelayReason.QUOTA, RefusedBy.OUTAGE: DelayReason.WEBHOOK_DOWN}


def delay_of_pod(pod: Pod) -> DelayReason:
    """Return why a pod is not ready."""
    if pod.gates:
        return DelayReason.GATED
    if not pod.node:
        return DelayReason.SCHEDULING if pod.waiting_reason in _SCHEDULER_UNDECIDED else DelayReason.NO_NODE
    if pod.waiting_reason in IMAGE_ERRORS:
        return DelayReason.NO_IMAGE
    if pod.waiting_reason in START_ERRORS:
        return DelayReason.CANNOT_START
    if pod.waiting_reason == "CrashLoopBackOff" or pod.restarts >= _CRASH_LOOP_RESTARTS:
        return DelayReason.CRASHES
    # While a kubelet pulls images, mounts volumes or runs init containers, it gives a reason.
    return DelayReason.STARTING if pod.phase == "Pending" and pod.waiting_reason else DelayReason.NOT_READY


def delay_of(new_pods: Iterable[Pod], refusal: Refusal | None) -> DelayReason:
    """Return why a workload waits: its most hopeful new pod counts, since a bad rollout may add failing ones."""
    reason_without_pods = _REFUSALS.get(refusal.by, DelayReason.NOT_ADMITTED) if refusal else DelayReason.MISSING
    return min(map(delay_of_pod, new_pods), default=reason_without_pods)  # the most hopeful sorts first


def max_delay_s(delay: DelayReason, strategy: EvictionStrategy, *, rollout_may_stop_all: bool) -> float:
    """Return how long the delay may last. `rollout_may_stop_all`: maxUnavailable covers all serving pods."""
    if delay in (DelayReason.SCHEDULING, DelayReason.NO_NODE) and strategy.autoscaled:
        return math.inf  # an autoscaler may add a node
    if delay is DelayReason.NOT_READY and rollout_may_stop_all:
        # Such a Deployment's rollouts work even if old and new pods cannot be ready together. So the new pod may be
        # waiting for the old one's leader lease, and would only become ready after the eviction.
        return max(_MIN_START_S, _START_TIME_FACTOR * (strategy.startup_s or 0.0))
    return _WAIT_LIMITS_S.get(delay, math.inf)
