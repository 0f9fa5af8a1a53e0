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

from orchestrator.errors import ApiError
from orchestrator.kube.protocols import Evicted
from orchestrator.maintenance.drain.moves import connections
from orchestrator.maintenance.drain.moves.queue import replaced_pods
from orchestrator.maintenance.drain.namespaces import pods_in_namespaces
from orchestrator.maintenance.drain.rules.moved_pods import hash_only_record
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.messages.text import elapsed, names

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestrator.engine.actions import StepContext
    from orchestrator.kube.model import Pod
    from orchestrator.kube.protocols import KubeReader, KubeWriter
    from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy

#: The timeout of one request.
TIMEOUT_S = 30.0
#: How long to wait for a ReplicaSet to adopt a pod after a revert.
_ADOPTION_TIMEOUT_S = 10.0


def moving_pods(reader: KubeReader, node: str) -> tuple[Pod, ...]:
    """Return the pods on `node` that left their ReplicaSets, and are not terminating."""
    return tuple(p for p in reader.pods_on(node).pods if p.move_record and p.deleting_since is None and not p.finished)


def finish_or_revert_moves(
    writer: KubeWriter, node: str, strategies: Mapping[str, EvictionStrategy], run: StepContext, *, grace_s: int | None
) -> set[str]:
    """Finish the moves on `node` whose replacements are ready, if PDBs allow it. Revert the others.

    `strategies` is by the key of the pod. `grace_s` is the drain's `--grace-period`; None for each pod's own.
    Return the keys of the evicted pods. An API error is only raised after all pods have had their turn.
    """
    pods = moving_pods(writer, node)
    replaced = _find_replaced(writer, pods, strategies)
    evicted = set()
    errors = []
    for pod in pods:
        run.guard()
        try:
            if pod.uid in replaced:
                is_evicted = _finish_or_revert_move(writer, pod, strategies[pod.key], replaced[pod.uid], run, grace_s)
                if is_evicted:
                    evicted.add(pod.key)
            else:
                _revert_move(writer, pod, service_labels={})
        except ApiError as err:
            errors.append(err)
    if errors:
        raise errors[0]
    return evicted


def await_adoption(reader: KubeReader, node: str, pod_keys: Sequence[str], run: StepContext) -> None:
    """Wait briefly until reverted pods have a controller again. Until then, a drain treats them as unmanaged."""

    def describe_orphans() -> str:
        orphans = [pod.key for pod in reader.pods_on(node).pods if pod.key in pod_keys and not pod.controller]
        return f"no ReplicaSet has adopted {names(orphans)}" if orphans else ""

    if problem := poll_until_resolved(run, describe_orphans, _ADOPTION_TIMEOUT_S):
        why = f"{problem} after {elapsed(_ADOPTION_TIMEOUT_S)}"
        run.emit("drain.degraded", level="warning", what="a controller for some pods", why=why)


def _find_replaced(
    reader: KubeReader, pods: Sequence[Pod], strategies: Mapping[str, EvictionStrategy]
) -> dict[str, tuple[Pod, ...]]:
    """Map the UID of each pod that has a ready replacement to its siblings: its Deployment's other ready pods."""
    deployment_pods = [pod for pod in pods if pod.key in strategies and strategies[pod.key].deployment]
    try:
        namespace_pods = pods_in_namespaces(reader, {pod.namespace for pod in deployment_pods})
    except ApiError:
        return {}  # no replacement is known to be ready, so all moves are reverted
    return replaced_pods([(pod, strategies[pod.key]) for pod in deployment_pods], namespace_pods)


def _finish_or_revert_move(
    writer: KubeWriter,
    pod: Pod,
    strategy: EvictionStrategy,
    ready_siblings: Sequence[Pod],
    run: StepContext,
    grace_s: int | None,
) -> bool:
    """Finish a move, or revert it if the eviction is refused or fails. Return whether the pod was evicted."""
    try:
        is_evicted = _finish_move(writer, pod, strategy, ready_siblings, run, grace_s)
    except ApiError:
        run.guard()
        _revert_move(writer, pod, service_labels=strategy.service_labels)  # it may be out of its Services by now
        raise
    if not is_evicted:
        _revert_move(writer, pod, service_labels={})
    return is_evicted


def _revert_move(writer: KubeWriter, pod: Pod, *, service_labels: Mapping[str, str]) -> None:
    """Restore the labels in the pod's record, and the `service_labels` that were changed after it was read."""
    assert pod.move_record is not None  # noqa: S101  it is one of `moving_pods`
    writer.relabel(pod, {**service_labels, **pod.move_record.labels}, record=None)


def _finish_move(
    writer: KubeWriter,
    pod: Pod,
    strategy: EvictionStrategy,
    ready_siblings: Sequence[Pod],
    run: StepContext,
    grace_s: int | None,
) -> bool:
    """Evict a pod whose replacement is ready, as a drain does. Return False if the eviction was not accepted."""
    dry_run_answer = writer.would_evict(pod, grace_s=grace_s, timeout_s=TIMEOUT_S)
    if dry_run_answer != Evicted():
        return False
    service_labels = strategy.service_labels
    if not service_labels:  # it stays in its Services until the eviction
        return _evict_after_pause(writer, pod, connections.MIN_CONNECTION_DRAIN_S, run, grace_s)

    # Take it out of its Services first, so that it loses no requests.
    record = hash_only_record(pod)  # lists only pod-template-hash, the one label that the pod does not get back
    still_exists = connections.leave_services(writer, pod, record, service_labels, ready_siblings)
    if not still_exists:
        return True
    connections.await_disconnected(writer, pod, run.clock)
    is_evicted = _evict_after_pause(writer, pod, connections.connection_drain_s(strategy), run, grace_s)
    # Even a terminating pod needs its labels: ingress-nginx, for example, finds its peers by them as it shuts down.
    connections.restore_service_labels(writer, pod, record, service_labels)
    return is_evicted


def _evict_after_pause(writer: KubeWriter, pod: Pod, pause_s: float, run: StepContext, grace_s: int | None) -> bool:
    run.clock.sleep(pause_s)  # this also lets the disruption controller update the PDB after the previous eviction
    run.guard()
    return writer.evict(pod, grace_s=grace_s, timeout_s=TIMEOUT_S) == Evicted()
