"""What health checks ignore: accepted objects, old crash loops, and workloads redeployed during the run. Pure.

After changing a node, a run waits until the cluster is as healthy as before. A workload whose own rollout fails would
block it. So the run's journal has a fingerprint of each workload, which shows which were redeployed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import ClassVar

from orchestrator.engine.plan import History, StepFacts, recorded
from orchestrator.kube.model import CRASH_LOOP_S, Pod, Workload
from orchestrator.kube.workloads import SYSTEM_NAMESPACE
from orchestrator.maintenance.preflight import Check, Severity

UNHEALTHY = Check(
    "Unhealthy",
    Severity.ERROR,
    "a node or a workload has [become unhealthy](../concepts/verification.md#the-comparison) since the run began, or a "
    "health check of a rollout fails; for `resume` and `play --fleet`",
    subject="NAME",
)
#: The name of the journal note that lists the accepted subjects.
ACCEPTED = "accepted"
#: A reboot or an outage of the API may restart a container once. More often than that is a crash loop.
HARMLESS_RESTARTS = 1


class AcceptedSubjects(StepFacts, frozen=True, kw_only=True):
    """Nodes by name, and workloads as `namespace/name`."""

    subjects: tuple[str, ...] = ()


class InitialRevisions(StepFacts, frozen=True, kw_only=True):
    """A journal note with each workload's fingerprint at the start of the run."""

    NAME: ClassVar[str] = "revisions"

    revisions: dict[str, str] = {}


class OldCrashLoops(StepFacts, frozen=True, kw_only=True):
    """A journal note with the workloads that have been in a crash loop since before the run. A recovery rewrites it.

    A node's baseline cannot detect them: the pod may be on another node, or so new that it has not crashed yet.
    The run's baseline has the same facts, but it belongs to `verification`, which imports this package.
    """

    NAME: ClassVar[str] = "crash loops"

    ready: dict[str, int] = {}  # workload -> how many of its pods were Ready and stable
    daemon_sets: dict[str, list[str]] = {}  # node -> the DaemonSets among them whose pod was failing there


def changed_workloads(history: History, current: Mapping[str, str]) -> set[str]:
    """Return the workloads that were created or redeployed during the run, given their current fingerprints."""
    initial = recorded(history, InitialRevisions.NAME, InitialRevisions)
    if initial is None:
        return set()
    return {key for key, fingerprint in current.items() if fingerprint != initial.revisions.get(key)}


def accepted_in(history: History) -> tuple[str, ...]:
    """Return the nodes and workloads that the user has accepted for this run."""
    return (recorded(history, ACCEPTED, AcceptedSubjects) or AcceptedSubjects()).subjects


def has_crashed_repeatedly(pod: Pod) -> bool:
    """Whether a pod has crashed more often than a reboot explains. It may have recovered since."""
    return pod.crashed and pod.restarts > HARMLESS_RESTARTS


def crash_looping(pods: Iterable[Pod], now: float) -> set[str]:
    """Return the UIDs of the pods that seem to be in a crash loop, judging by one look."""
    suspects = filter(has_crashed_repeatedly, pods)
    return {pod.uid for pod in suspects if now - (pod.ready_since or 0.0) < CRASH_LOOP_S}


def workload_key(workload: Workload) -> str:
    """Return `KIND namespace/name`. A ReplicaSet counts as its owner, such as a Deployment."""
    top = workload.controller if workload.kind == "ReplicaSet" and workload.controller else workload
    return f"{top.kind} {workload.namespace}/{top.name}"


def owner_key(pod: Pod) -> str:
    """Return `KIND namespace/name` of a pod's controller; "" without one."""
    return f"{pod.controller.kind} {pod.namespace}/{pod.controller.name}" if pod.controller else ""


def workloads_by_owner(pods: Iterable[Pod], workloads: Iterable[Workload]) -> dict[str, str]:
    """Map each pod's `owner_key` to a `workload_key`: a ReplicaSet to its Deployment, any other owner to itself."""
    known = {f"{each.kind} {each.namespace}/{each.name}": workload_key(each) for each in workloads}
    return {owner: known.get(owner, owner) for owner in map(owner_key, pods) if owner}


def subject_of(key: str) -> str:
    """Return a workload's name for `--accept`: `Deployment shop/web` becomes `shop/web`."""
    return key.partition(" ")[2]


def rollout_fingerprints(workloads: Iterable[Workload]) -> dict[str, str]:
    """Return a fingerprint of each workload. A rollout changes it, but scaling does not.

    Pod templates cannot be compared, because a new API server adds defaults to them.
    """
    parts_by_workload: dict[str, list[str]] = {}
    for workload in workloads:
        is_system = workload.namespace == SYSTEM_NAMESPACE  # an upgrade itself changes kube-proxy and CoreDNS
        is_scaled_to_zero = workload.wanted == 0 and workload.kind != "DaemonSet"
        # A Deployment's fingerprint comes from its active ReplicaSets, which have the same `workload_key`.
        if is_system or is_scaled_to_zero or workload.kind == "Deployment":
            continue
        parts_by_workload.setdefault(workload_key(workload), []).append(workload.uid + workload.revision)
    return {key: " ".join(sorted(parts)) for key, parts in parts_by_workload.items()}
