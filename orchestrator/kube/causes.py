"""Quote what Kubernetes reports about pods that are not ready or missing: conditions first, then events."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import islice

from orchestrator.errors import ApiError
from orchestrator.kube.model import Budget, Pod, Workload
from orchestrator.kube.protocols import KubeReader
from orchestrator.kube.selectors import Selector

#: How many pods or controllers are inspected. Pods of one workload usually share the same cause.
MAX_CAUSES = 3


@dataclass(frozen=True, slots=True)
class Cause:
    """What Kubernetes reports about an object."""

    subject: str  # the name of a pod, or the kind and the name of a controller
    message: str  # the whole message

    def __str__(self) -> str:
        return f"{self.subject}: {self.message}"


def find_causes(reader: KubeReader, unready: Iterable[Pod], awaiting_replacement: Iterable[Pod]) -> tuple[Cause, ...]:
    """Return why the `unready` pods are not ready. Each message appears once.

    `awaiting_replacement` are the old pods that new ones should replace. If `unready` is empty or only has terminating
    pods, no replacement was created, so return the warnings of the old pods' controllers instead.
    """
    starting = [pod for pod in unready if pod.deleting_since is None]
    causes = _pod_causes(reader, starting) if starting else _controller_causes(reader, awaiting_replacement)
    by_message: dict[str, Cause] = {}
    for cause in causes:
        by_message.setdefault(cause.message, cause)
    return tuple(by_message.values())


def _pod_causes(reader: KubeReader, pods: list[Pod]) -> Iterator[Cause]:
    for pod in pods[:MAX_CAUSES]:
        # The status comes first, because events cost a request and need a permission.
        if message := pod.waiting_message or newest_warning(reader, pod.namespace, pod.uid):
            yield Cause(pod.name, message)


def _controller_causes(reader: KubeReader, pods: Iterable[Pod]) -> Iterator[Cause]:
    owners = {(pod.namespace, pod.controller) for pod in pods if pod.controller}
    sorted_by_name = sorted(owners, key=lambda each: each[1].name)
    for namespace, owner in sorted_by_name[:MAX_CAUSES]:
        if message := newest_warning(reader, namespace, owner.uid):
            yield Cause(f"{owner.kind} {owner.name}", message)


def why_short_of_pods(reader: KubeReader, workload: Workload) -> str:
    """Return why a ReplicaSet or StatefulSet is short of pods; "" if Kubernetes reports no reason."""
    if workload.failure:
        return workload.failure
    pods = (p for p in pods_in(reader, workload.namespace) if p.controller and p.controller.uid == workload.uid)
    unready = [pod for pod in pods if not pod.ready and not pod.finished]
    causes = find_causes(reader, unready, awaiting_replacement=())
    return causes[0].message if causes else newest_warning(reader, workload.namespace, workload.uid)


def pods_in(reader: KubeReader, namespace: str, labels: Mapping[str, str] | None = None) -> tuple[Pod, ...]:
    """List the pods of a namespace: all, or those with these labels."""
    # `pods_covered_by` lists the pods that a PDB selects, so wrap the selector in a placeholder.
    placeholder_pdb = Budget(namespace, "", Selector(labels or {}), allowed=0, healthy=0, needed=0, expected=0)
    return reader.pods_covered_by(placeholder_pdb)


def find_warnings(reader: KubeReader, pods: Iterable[Pod]) -> tuple[Cause, ...]:
    """Return the newest event about each of the first `MAX_CAUSES` pods, if the event is a warning."""
    warnings = ((pod, newest_warning(reader, pod.namespace, pod.uid)) for pod in islice(pods, MAX_CAUSES))
    return tuple(Cause(pod.name, message) for pod, message in warnings if message)


def remedies(causes: Iterable[Cause]) -> list[str]:
    """Return the hints for these causes."""
    # Source: core/v1 `topologySpreadConstraints[].nodeTaintsPolicy`: the default is Ignore, so a cordoned node counts
    # as an empty domain that has to be filled first.
    general = "fix the cause that Kubernetes reports above, then resume"
    spread = (
        "set `nodeTaintsPolicy: Honor` in the topologySpreadConstraints of these pods, so that a cordoned node does"
        " not count as empty; then resume"
    )
    return list(dict.fromkeys(spread if "topology spread" in cause.message else general for cause in causes))


def newest_warning(reader: KubeReader, namespace: str, uid: str) -> str:
    """Return the newest event about an object if the event is a warning; "" without permission."""
    try:
        return reader.newest_warning(namespace, uid)
    except ApiError:  # forbidden or temporary; the cause is optional
        return ""
