"""How many ready pods workloads and PDBs have, and how many they need.

A run watches these counts to report the availability of workloads during maintenance.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

import msgspec

from orchestrator.kube.wire import BudgetObject, ObjectMeta, Wire

BUDGET = "PodDisruptionBudget"
#: Kind -> its path, and the label selector of the objects that count.
#:
#: Source: the Deployment controller labels its ReplicaSets with `pod-template-hash`. The selector excludes those,
#: because their Deployment is already counted, and it keeps up to ten old ones.
PATHS = {
    BUDGET: ("/apis/policy/v1/poddisruptionbudgets", ""),
    "Deployment": ("/apis/apps/v1/deployments", ""),
    "StatefulSet": ("/apis/apps/v1/statefulsets", ""),
    "ReplicaSet": ("/apis/apps/v1/replicasets", "!pod-template-hash"),
}


class ReplicaTemplate(Wire):
    """A workload's pod template."""

    metadata: ObjectMeta = msgspec.field(default_factory=ObjectMeta)


class ReplicatedSpec(Wire):
    """A workload's desired state."""

    replicas: int = 1
    template: ReplicaTemplate = msgspec.field(default_factory=ReplicaTemplate)


class ReplicatedStatus(Wire):
    """A workload's current state."""

    ready_replicas: int = 0


class ReplicatedObject(Wire):
    """A Deployment, StatefulSet or ReplicaSet."""

    metadata: ObjectMeta
    spec: ReplicatedSpec = msgspec.field(default_factory=ReplicatedSpec)
    status: ReplicatedStatus = msgspec.field(default_factory=ReplicatedStatus)


@dataclass(frozen=True, slots=True)
class Replicas:
    """The numbers of ready and desired pods."""

    namespace: str
    name: str
    ready: int
    wanted: int
    labels: Mapping[str, str] = field(default_factory=dict)  # the labels of an application's pods

    @property
    def key(self) -> str:
        """`namespace/name`."""
        return f"{self.namespace}/{self.name}"

    @property
    def below(self) -> bool:
        """Whether fewer pods are ready than desired."""
        return self.ready < self.wanted


def count(obj: ReplicatedObject | BudgetObject) -> Replicas:
    """Return the counts of an object. One that is being deleted needs no pods."""
    meta = obj.metadata
    if isinstance(obj, BudgetObject):
        counts_are_invalid = bool(obj.status.failed)  # the disruption controller reports SyncFailed
        wanted = 0 if meta.deletion_timestamp or counts_are_invalid else obj.status.desired_healthy
        return Replicas(meta.namespace, meta.name, obj.status.current_healthy, wanted)
    wanted = 0 if meta.deletion_timestamp else obj.spec.replicas
    labels = obj.spec.template.metadata.labels or {}
    return Replicas(meta.namespace, meta.name, obj.status.ready_replicas, wanted, labels)
