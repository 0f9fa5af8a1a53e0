"""Defer evictions that cause downtime until all moves are done: the replacements may depend on those workloads.

A move starts a pod's replacement before its eviction.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.maintenance.drain.context import DrainContext
from orchestrator.maintenance.drain.events import Kept, Released
from orchestrator.maintenance.drain.eviction_queue import QueueView, State


def held_back_pods(drain: DrainContext) -> dict[str, State]:
    """Return UID -> initial state of the pods that must not be evicted right away."""
    relabeled_uids = {pod.uid for pod in drain.pods_to_relabel}
    has_moves = any(drain.strategy(pod).moves_first for pod in drain.pods_to_relabel)
    shared = drain.shared
    other_move_pending_or_failed = shared.others_may_move(drain.node, drain.started_at) or shared.has_failed_move

    states = {}
    for pod in drain.pods:
        strategy = drain.strategy(pod)
        # A failed move on any node leaves this one cordoned, so a pod that can only run here would stay down.
        waits_for_other_nodes = other_move_pending_or_failed and not strategy.fits_elsewhere
        if strategy.goes_down and (has_moves or waits_for_other_nodes):
            states[pod.uid] = State.AWAITING_MOVES
        elif pod.uid in relabeled_uids and strategy.moves_first:
            states[pod.uid] = State.MOVING
        elif pod.uid in relabeled_uids:  # it only leaves its Services, which also counts against maxSurge
            states[pod.uid] = State.AWAITING_SURGE
    return states


def announce_moves(drain: DrainContext, queue: QueueView) -> None:
    """Tell the drains of other nodes whether this one has moves left."""
    # The only backend of an admission webhook moves alone and first, so the node's other pods are still to come.
    more_phases_follow = any(drain.strategy(pod).is_sole_webhook_backend for pod in drain.pods)
    if more_phases_follow or queue.pods_in(State.MOVING):
        drain.shared.moving.add(drain.node)
    else:
        drain.shared.moving.discard(drain.node)


def resolve_deferred(drain: DrainContext, queue: QueueView, now: float) -> Iterator[Released | Kept]:
    """Release the deferred pods once the moves are over.

    A pod that can only run on this node also waits for the moves of other nodes, and is kept if one fails.
    """
    give_up_at = min(drain.waits_end_at, drain.started_at + drain.params.replacement_timeout_s)
    waits_for_other_nodes = drain.shared.others_may_move(drain.node, now) and now < give_up_at
    for pod in queue.releasable_deferred_pods():
        if drain.strategy(pod).fits_elsewhere:
            yield Released(pod)
        elif drain.shared.has_failed_move:
            drain.kept.without_other_node.append(pod.key)
            yield Kept(pod)
        elif not waits_for_other_nodes:
            yield Released(pod)
