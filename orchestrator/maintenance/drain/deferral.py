"""Evict the pods whose workloads will be down only after the moves, because the new pods may need them to start.

A move starts a pod's replacement before its eviction. A pod that
`moves_alone` is the only backend of an admission webhook, so it gets a phase of the drain to itself.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.maintenance.drain.context import DrainContext
from orchestrator.maintenance.drain.events import Kept, Released
from orchestrator.maintenance.drain.eviction_queue import QueueView, State


def held_back_pods(drain: DrainContext) -> dict[str, State]:
    """Return UID -> initial state of the pods that must not be evicted right away."""
    states = {}
    for pod in drain.pods_to_relabel:
        states[pod.uid] = State.MOVING if drain.strategy(pod).moves_first else State.HELD
    has_moves = State.MOVING in states.values()
    has_moves_elsewhere = drain.shared.others_may_move(drain.node, drain.started_at) or drain.shared.has_failed_move
    for pod in drain.pods:
        strategy = drain.strategy(pod)
        waits_for_other_nodes = has_moves_elsewhere and not strategy.fits_elsewhere
        if strategy.goes_down and (has_moves or waits_for_other_nodes):
            states[pod.uid] = State.DEFERRED
    return states


def announce_moves(drain: DrainContext, queue: QueueView) -> None:
    """Tell the drains of other nodes whether this one has moves left."""
    more_phases_follow = any(drain.strategy(pod).moves_alone for pod in drain.pods)
    if more_phases_follow or queue.pods_in(State.MOVING):
        drain.shared.moving.add(drain.node)
    else:
        drain.shared.moving.discard(drain.node)


def resolve_deferred(drain: DrainContext, queue: QueueView, now: float) -> Iterator[Released | Kept]:
    """Release the deferred pods once the moves are over.

    After a failed move on any node, the nodes stay cordoned. A pod that can only run here would then stay down, so it
    also waits for the moves of other nodes, and is kept if one fails.
    """
    wait_ends_at = min(drain.waits_end_at, drain.started_at + drain.params.replacement_timeout_s)
    waits_for_other_nodes = drain.shared.others_may_move(drain.node, now) and now < wait_ends_at
    for pod in queue.next_phase():
        if drain.strategy(pod).fits_elsewhere:
            yield Released(pod)
        elif drain.shared.has_failed_move:
            drain.kept.without_other_node.append(pod.key)
            yield Kept(pod)
        elif not waits_for_other_nodes:
            yield Released(pod)
