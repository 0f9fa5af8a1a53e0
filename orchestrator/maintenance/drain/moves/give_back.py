"""Clean up unfinished moves, so that no pod is left without a controller.

A move takes a pod out of its ReplicaSet by changing a label, so that its replacement starts before the eviction.
`pod.move` is the record of that on the pod, with the original labels.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from orchestrator.kube.protocols import Evicted
from orchestrator.maintenance.drain.moves import connections
from orchestrator.maintenance.drain.moves.queue import MoveQueue
from orchestrator.maintenance.drain.namespaces import pods_in_namespaces
from orchestrator.maintenance.drain_rules.moved_pods import record_of_move

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestrator.engine.actions import StepContext
    from orchestrator.kube.model import Pod
    from orchestrator.kube.protocols import KubeReader, KubeWriter
    from orchestrator.maintenance.drain_rules.eviction_strategy import EvictionStrategy

#: The timeout of one request.
TIMEOUT_S = 30.0


def moving_pods(reader: KubeReader, node: str) -> tuple[Pod, ...]:
    """Return the pods on `node` that left their ReplicaSets, and are not terminating."""
    return tuple(p for p in reader.pods_on(node).pods if p.move and p.deleting_since is None and not p.finished)


def give_back(writer: KubeWriter, node: str, strategies: Mapping[str, EvictionStrategy], run: StepContext) -> set[str]:
    """Give the pods of `node` back to their ReplicaSets. Evict those whose new pods serve, if their PDBs allow it.

    `strategies` is by the key of the pod. Return the keys of the evicted pods.

    Source: `pkg/controller/controller_ref_manager.go`: a ReplicaSet takes a pod without a controller back if the labels
    match. `pkg/controller/controller_utils.go`, ActivePodsWithRanks: of too many pods, it deletes those that are not
    ready first. If all are ready, the one that it deletes would lose requests.
    """
    pods = moving_pods(writer, node)
    movable = [(pod, strategy) for pod in pods if (strategy := strategies.get(pod.key)) and strategy.deployment]
    others = pods_in_namespaces(writer, {pod.namespace for pod, _ in movable})
    # This queue starts nothing and waits for nothing. It only finds the pods with a ready replacement, however new.
    moves = MoveQueue(movable, others, max_starting=0, wait_limit_s=0.0, ends_at=0.0, now=0.0, deployment_locks={})
    replaced = {pod.uid for pod in moves.pop_replaced(now=math.inf)}
    evicted = set()
    for pod in pods:
        run.guard()
        may_go = pod.uid in replaced and writer.would_evict(pod, grace_s=None, timeout_s=TIMEOUT_S) == Evicted()
        if may_go and _evict(writer, pod, strategies[pod.key], moves.ready_siblings(pod), run):
            evicted.add(pod.key)
        elif pod.move:
            writer.relabel(pod, pod.move.labels, record=None)
    return evicted


def _evict(writer: KubeWriter, pod: Pod, strategy: EvictionStrategy, others: Sequence[Pod], run: StepContext) -> bool:
    """Evict a pod whose replacement serves, as a drain does. Return whether it is terminating or gone."""
    labels = strategy.service_labels
    record = record_of_move(pod, serving=0, run=run.run, now=run.clock.wall())  # the values in `pod.move` win
    if labels:
        exists = connections.leave(writer, pod, record, labels, others)
        if not exists:
            return True
        connections.await_disconnected(writer, pod, run.clock)
    # The pause also lets the disruption controller update the PDB before the next eviction.
    run.clock.sleep(connections.quiet_s(strategy) if labels else connections.MIN_QUIET_S)
    run.guard()
    evicted = writer.evict(pod, grace_s=None, timeout_s=TIMEOUT_S) == Evicted()
    if labels:
        connections.restore(writer, pod, record, labels)
    return evicted
