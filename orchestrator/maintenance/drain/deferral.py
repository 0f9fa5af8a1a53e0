"""Defer evictions that cause downtime until all moves are done: the replacements may depend on those workloads.

A move starts a pod's replacement before its eviction. For example, a node runs a web pod that moves, and its database,
which has one replica. If the database were evicted first, the new web pod might never become ready.

To *relabel* a pod is to detach it from its ReplicaSet by a label change: either to move it, or only to take it out of
its Services. The ReplicaSet creates a new pod in both cases, so both are limited by the Deployment's maxSurge.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.kube.model import Pod
from orchestrator.maintenance.drain.context import DrainContext
from orchestrator.maintenance.drain.events import Kept, Released
from orchestrator.maintenance.drain.eviction_queue import QueueView, State


def held_back_pods(drain: DrainContext) -> dict[str, State]:
    """Return UID -> initial state of the pods that must not be evicted right away.

    They wait for their own replacement, for maxSurge, or, if they are deferred, for the moves of other pods.
    """
    states = {}
    for pod in drain.pods_to_relabel:
        states[pod.uid] = State.MOVING if drain.strategy(pod).moves_first else State.AWAITING_SURGE
    for pod in _pods_to_defer(drain):
        states[pod.uid] = State.AWAITING_MOVES
    return states


def _pods_to_defer(drain: DrainContext) -> list[Pod]:
    """Return the pods whose eviction takes their workload down, and has to wait for the moves of other pods."""
    causing_downtime = [pod for pod in drain.pods if drain.strategy(pod).causes_downtime]
    this_node_has_moves = any(drain.strategy(pod).moves_first for pod in drain.pods_to_relabel)
    if this_node_has_moves:
        return causing_downtime
    if drain.shared.others_may_move(drain.node, drain.started_at) or drain.shared.has_failed_move:
        # A failed move on any node leaves this one cordoned, so a pod that can only run here would stay down.
        return [pod for pod in causing_downtime if not drain.strategy(pod).fits_elsewhere]
    return []


def announce_moves(drain: DrainContext, queue: QueueView) -> None:
    """Tell the drains of other nodes whether this one has moves left."""
    # `drain.pods` are only those of the current eviction loop. The sole backend of an admission webhook has a loop of
    # its own, and the node's other pods, which may have to move, follow in another one.
    another_loop_follows = any(drain.strategy(pod).is_sole_webhook_backend for pod in drain.pods)
    if another_loop_follows or queue.pods_in(State.MOVING):
        drain.shared.moving.add(drain.node)
    else:
        drain.shared.moving.discard(drain.node)


def resolve_deferred(drain: DrainContext, queue: QueueView, now: float) -> Iterator[Released | Kept]:
    """Release the deferred pods once the moves are over.

    A pod that can only run on this node also waits for the moves of other nodes. If one of those fails, the pod
    stays on the node, and is added to `drain.kept`.
    """
    give_up_at = min(drain.waits_end_at, drain.started_at + drain.params.replacement_timeout_s)
    waits_for_other_nodes = drain.shared.others_may_move(drain.node, now) and now < give_up_at
    for pod in queue.releasable_deferred_pods():
        if drain.strategy(pod).fits_elsewhere:
            yield Released(pod)
        elif drain.shared.has_failed_move:
            drain.kept.without_other_node.append(pod.key)
            yield Kept(pod)
        elif waits_for_other_nodes:
            continue  # it stays deferred until a later call
        else:
            yield Released(pod)
