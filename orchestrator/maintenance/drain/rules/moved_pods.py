"""The pods of Deployments before, during and after a move. Pure.

A pod moves in these steps. Its Deployment does not change.

1. The pod loses the label `pod-template-hash`. Its ReplicaSet releases it, and creates a replacement.
2. The replacement becomes ready on another node. Both pods serve.
3. If necessary, the old pod leaves its Services: the labels that they select are changed.
4. The old pod is evicted.

From step 1 on, `pod.move_record` records the pod's ReplicaSet, and the original values of the labels that were changed.

Source: Kubernetes documentation, "ReplicaSet", "Isolating Pods from a ReplicaSet".
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from orchestrator.kube.model import MoveRecord
from orchestrator.kube.workloads import ApplicationKey, replicated_application
from orchestrator.messages import suggest

if TYPE_CHECKING:
    from orchestrator.kube.model import Pod

#: The label that ties a pod to the ReplicaSet of a Deployment. Those of other owners, such as Argo Rollouts, have other
#: names. Source: apps/v1 `DefaultDeploymentUniqueLabelKey`.
HASH_LABEL = "pod-template-hash"
#: The value of a selector label while the pod is out of its Services. The label is changed, not removed, because
#: admission policies may require it.
DISCONNECTED_VALUE = "moved"


def deployment_of(pod: Pod) -> str:
    """Return the name of the pod's Deployment, also while the pod moves; "" without one.

    Source: the Deployment controller names a ReplicaSet NAME-HASH.
    """
    if pod.move_record:
        original_hash = pod.move_record.labels.get(HASH_LABEL, "")
        return pod.move_record.replica_set.removesuffix(f"-{original_hash}")
    owner = pod.controller
    if owner is None or (owner.kind, owner.api_version) != ("ReplicaSet", "apps/v1"):
        return ""
    template_hash = pod.labels.get(HASH_LABEL, "")
    name_ends_with_hash = bool(template_hash) and owner.name.endswith(f"-{template_hash}")
    return owner.name.removesuffix(f"-{template_hash}") if name_ends_with_hash else ""


def deployment_key_of(pod: Pod) -> str:
    """Return `namespace/name` of the pod's Deployment."""
    return f"{pod.namespace}/{deployment_of(pod)}"


def replica_set_of(pod: Pod) -> str:
    """Return the name of the ReplicaSet of a Deployment's pod, also while the pod moves."""
    if pod.move_record:
        return pod.move_record.replica_set
    return f"{deployment_of(pod)}-{pod.labels[HASH_LABEL]}"


def is_serving(pod: Pod) -> bool:
    """Return whether the pod answers requests, so that its eviction can be noticed."""
    return pod.ready and not pod.finished and pod.deleting_since is None


def original_labels(pod: Pod) -> dict[str, str]:
    """Return the labels that the pod had before its move."""
    return {**pod.labels, **(pod.move_record.labels if pod.move_record else {})}


def without_hash(pod: Pod) -> dict[str, str]:
    """Return the labels that the pod has while its replacement starts."""
    return {key: value for key, value in original_labels(pod).items() if key != HASH_LABEL}


def lost_service_labels(pod: Pod) -> dict[str, str]:
    """Return the labels that were changed to take the pod out of its Services, with their original values."""
    changed_labels = pod.move_record.labels if pod.move_record else {}
    return {key: value for key, value in changed_labels.items() if key != HASH_LABEL}


def record_of_move(pod: Pod, serving: int, run: str, now: float) -> MoveRecord:
    """Return the record to store on a pod that leaves its ReplicaSet, or its existing one if it has already left.

    `serving` is the number of its Deployment's pods that served before the move.
    """
    if pod.move_record:
        return hash_only_record(pod)
    return MoveRecord(replica_set_of(pod), {HASH_LABEL: pod.labels[HASH_LABEL]}, serving, run, now)


def hash_only_record(pod: Pod) -> MoveRecord:
    """Return a copy of the pod's move record as it was after step 1: its only label is the pod-template-hash."""
    assert pod.move_record is not None  # noqa: S101
    return replace(pod.move_record, labels={HASH_LABEL: original_labels(pod)[HASH_LABEL]})


def reattach_command(pod: Pod) -> str:
    """Return the command that returns a pod to its ReplicaSet; "" if it has not left it."""
    if pod.move_record is None:
        return ""
    labels = [f"{key}={value}" for key, value in sorted(pod.move_record.labels.items())]
    return str(suggest.kubectl("label --overwrite pod -n", pod.namespace, pod.name, *labels))


def workload_key_of(pod: Pod) -> ApplicationKey:
    """Return the workload of a pod. Deployments with the same owner count as separate workloads."""
    if pod.move_record:
        return ApplicationKey(pod.namespace, "Deployment", deployment_of(pod))
    if pod.controller is None or pod.mirror:
        return ApplicationKey(pod.namespace, "Pod", pod.name)
    return replicated_application(pod) or ApplicationKey(pod.namespace, pod.controller.kind, pod.controller.name)
