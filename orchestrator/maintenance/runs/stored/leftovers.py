"""Clean up the pods that a killed run has left. Its journal may be on another machine, or lost with a CI runner."""

from __future__ import annotations

from collections.abc import Collection

from orchestrator.cluster.protocols import ClusterWriter
from orchestrator.engine.events import Event, Sink
from orchestrator.errors import ApiError, ApiForbidden
from orchestrator.kube.model import PROBE_LABEL, Pod
from orchestrator.maintenance.drain.rules.moved_pods import reattach_command
from orchestrator.maintenance.health.probe.cleanup_steps import is_probe_of_a_run


def clean_up_after_other_runs(
    writer: ClusterWriter, sink: Sink, own_runs: Collection[str], nodes_to_drain: Collection[str] = ()
) -> bool:
    """Return detached pods to their ReplicaSets, and delete probe pods. The caller must hold the cluster's lock.

    `own_runs` are left to their own steps, which can finish a move instead of reverting it. No error stops the run.

    Detached pods on `nodes_to_drain` are left to their drains too; return whether there are any. Once returned, such a
    pod and its replacement would look like a rollout for a moment, and the drain would evict it without waiting.
    """
    try:
        pods = [pod for pod in writer.loose_pods() if pod.deleting_since is None]
    except ApiError:  # as with a role that is only for backups. `status` keeps reporting such pods
        return False
    detached = [pod for pod in pods if pod.move_record and pod.move_record.run not in own_runs and not pod.finished]
    for pod in detached:
        if pod.node not in nodes_to_drain:
            _reattach(writer, sink, pod)
    for owner in {pod.labels[PROBE_LABEL] for pod in pods if is_probe_of_a_run(pod)}:
        try:
            writer.probes().delete(owner)
        except ApiError:
            break  # the kubelet stops them soon, and any later probe deletes them
    return any(pod.node in nodes_to_drain for pod in detached)


def _reattach(writer: ClusterWriter, sink: Sink, pod: Pod) -> None:
    """Source: `pkg/controller/controller_ref_manager.go`: the ReplicaSet adopts the pod, and deletes any surplus."""
    assert pod.move_record is not None  # noqa: S101
    detached = f"run {pod.move_record.run} left pod {pod.key} detached from its ReplicaSet"
    try:
        writer.relabel(pod, pod.move_record.labels, record=None)
        why = f"{detached}; it was returned"
    except ApiError as err:
        cause = "this user may not change it" if isinstance(err, ApiForbidden) else str(err)
        why = f"{detached}, and {cause}. To return it: {reattach_command(pod)}"
    sink.emit(Event("run.leftover", {"pod": pod.key, "why": why}, "warning"))
