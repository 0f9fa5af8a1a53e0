"""What a health check does not hold against a run: accepted objects, and workloads that their owners changed. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import ClassVar

from orchestrator.engine.plan import History, StepFacts, recorded
from orchestrator.kube.model import Workload
from orchestrator.kube.workloads import SYSTEM_NAMESPACE

#: The name in `resume --accept Unhealthy=SUBJECT`.
UNHEALTHY = "Unhealthy"
#: The name of the journal note that lists the accepted subjects.
ACCEPTED = "accepted"


class AcceptedSubjects(StepFacts, frozen=True, kw_only=True):
    """Nodes by name, and workloads as `namespace/name`."""

    subjects: tuple[str, ...] = ()


class FirstRevisions(StepFacts, frozen=True, kw_only=True):
    """The note with the result of `revisions` when the run began."""

    NAME: ClassVar[str] = "revisions"

    revisions: dict[str, str] = {}


def changed_workloads(history: History, now: Mapping[str, str]) -> set[str]:
    """Return the workloads that their owners have created or changed during the run."""
    first = recorded(history, FirstRevisions.NAME, FirstRevisions)
    return {key for key, revision in now.items() if first and first.revisions.get(key) != revision}


def accepted_in(history: History) -> tuple[str, ...]:
    """Return the nodes and workloads that the operator has accepted for this run."""
    return (recorded(history, ACCEPTED, AcceptedSubjects) or AcceptedSubjects()).subjects


def workload_key(workload: Workload) -> str:
    """Return `KIND namespace/name`. A ReplicaSet counts as its owner, such as a Deployment."""
    top = workload.controller if workload.kind == "ReplicaSet" and workload.controller else workload
    return f"{top.kind} {workload.namespace}/{top.name}"


def subject_of(key: str) -> str:
    """Return how `--accept` names the workload with this key."""
    return key.partition(" ")[2]


def revisions(workloads: Iterable[Workload]) -> dict[str, str]:
    """Return a text for each workload that changes when its owner deploys something, but not when it is scaled.

    Pod templates cannot be compared, because a new API server adds defaults to them. System components have no such
    text: upgrades change kube-proxy and CoreDNS themselves.
    """
    active: dict[str, list[str]] = {}
    for workload in workloads:
        has_pods = workload.kind == "DaemonSet" or (workload.kind != "Deployment" and workload.wanted != 0)
        if has_pods and workload.namespace != SYSTEM_NAMESPACE:
            active.setdefault(workload_key(workload), []).append(workload.uid + workload.revision)
    return {key: " ".join(sorted(parts)) for key, parts in active.items()}
