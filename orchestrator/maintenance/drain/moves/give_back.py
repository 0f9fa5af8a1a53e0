"""Clean up unfinished moves, so that no pod is left without a controller.

A move takes a pod out of its ReplicaSet by changing a label, so that its replacement starts before the eviction.
`pod.move_record` is the record of that on the pod, with the original labels.

A move is either finished, by evicting the pod, or reverted, by restoring its labels. Finishing is better once the
replacement is ready: a revert would make the ReplicaSet delete a ready pod, which would lose requests.
Source: `pkg/controller/controller_ref_manager.go`: a ReplicaSet adopts a pod without a controller if the labels match.
`pkg/controller/controller_utils.go`, ActivePodsWithRanks: of too many pods, it first deletes those that are not ready.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from orchestrator.kube.protocols import Evicted
from orchestrator.maintenance.drain.moves import connections
from orchestrator.maintenance.drain.moves.queue import replaced_pods
from orchestrator.maintenance.drain.namespaces import pods_in_namespaces
from orchestrator.maintenance.drain_rules.moved_pods import hash_only_record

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
    return tuple(p for p in reader.pods_on(node).pods if p.move_record and p.deleting_since is None and not p.finished)


def finish_or_revert_moves(
    writer: KubeWriter, node: str, strategies: Mapping[str, EvictionStrategy], run: StepContext
) -> set[str]:
    """Finish the moves on `node` whose replacements are ready, if PDBs allow it. Revert the others.

    `strategies` is by the key of the pod. Return the keys of the evicted pods.
    """
    pods = moving_pods(writer, node)
    replaced = _find_replaced(writer, pods, strategies)
    evicted = set()
    for pod in pods:
        run.guard()
        is_evicted = False
        if pod.uid in replaced and _is_eviction_allowed(writer, pod):
            ready_siblings = replaced[pod.uid]
            is_evicted = _finish_move(writer, pod, strategies[pod.key], ready_siblings, run)
        if is_evicted:
            evicted.add(pod.key)
        else:
            _revert_move(writer, pod)
    return evicted


def _find_replaced(
    reader: KubeReader, pods: Sequence[Pod], strategies: Mapping[str, EvictionStrategy]
) -> dict[str, tuple[Pod, ...]]:
    """Map the UID of each pod that has a ready replacement to its siblings: its Deployment's other ready pods."""
    deployment_pods = [pod for pod in pods if pod.key in strategies and strategies[pod.key].deployment]
    namespace_pods = pods_in_namespaces(reader, {pod.namespace for pod in deployment_pods})
    return replaced_pods([(pod, strategies[pod.key]) for pod in deployment_pods], namespace_pods)


def _is_eviction_allowed(writer: KubeWriter, pod: Pod) -> bool:
    return writer.would_evict(pod, grace_s=None, timeout_s=TIMEOUT_S) == Evicted()


def _revert_move(writer: KubeWriter, pod: Pod) -> None:
    assert pod.move_record is not None  # noqa: S101  it is one of `moving_pods`
    writer.relabel(pod, pod.move_record.labels, record=None)


def _finish_move(
    writer: KubeWriter, pod: Pod, strategy: EvictionStrategy, ready_siblings: Sequence[Pod], run: StepContext
) -> bool:
    """Evict a pod whose replacement is ready, as a drain does. Return False if the eviction was not accepted."""
    service_labels = strategy.service_labels
    if not service_labels:  # it stays in its Services until the eviction
        return _evict_after_pause(writer, pod, connections.MIN_CONNECTION_DRAIN_S, run)

    # Take it out of its Services first, so that it loses no requests.
    record = hash_only_record(pod)  # lists only pod-template-hash, the one label that the pod does not get back
    still_exists = connections.leave_services(writer, pod, record, service_labels, ready_siblings)
    if not still_exists:
        return True
    connections.await_disconnected(writer, pod, run.clock)
    is_evicted = _evict_after_pause(writer, pod, connections.connection_drain_s(strategy), run)
    # Even a terminating pod needs its labels: ingress-nginx, for example, finds its peers by them as it shuts down.
    connections.restore_service_labels(writer, pod, record, service_labels)
    return is_evicted


def _evict_after_pause(writer: KubeWriter, pod: Pod, pause_s: float, run: StepContext) -> bool:
    run.clock.sleep(pause_s)  # this also lets the disruption controller update the PDB after the previous eviction
    run.guard()
    return writer.evict(pod, grace_s=None, timeout_s=TIMEOUT_S) == Evicted()
