"""The resources that grow with a cluster, and that a run reads again and again."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any
from urllib.parse import quote

from orchestrator.kube import watch, wire
from orchestrator.kube.model import PolicySelector, Service
from orchestrator.kube.wirepods import PodObject
from orchestrator.kube.wirescheduling import ClaimObject, NamedObject, VolumeObject

#: The API version of each kind of workload.
WORKLOAD_VERSIONS = {
    "Deployment": "apps/v1",
    "StatefulSet": "apps/v1",
    "DaemonSet": "apps/v1",
    "ReplicaSet": "apps/v1",
    "Job": "batch/v1",
    "ReplicationController": "v1",
}


@dataclass(frozen=True, slots=True, eq=False)
class Resource[T]:
    """A kind of object in all namespaces, and how to convert it to the model."""

    path: str
    wire_type: type[Any]
    convert: Callable[[Any], T | None]  # returns None for objects that are left out
    plural: str  # for messages
    sorted_by_name: bool = False

    def name_of(self, metadata: wire.ObjectMeta) -> str:
        """Return a name that is unique in the cluster."""
        return f"{self.plural}/{metadata.namespace}/{metadata.name}"


def workloads_path(kind: str, namespace: str = "") -> str:
    """Return the path that lists the workloads of a kind, in one namespace or in all."""
    version = WORKLOAD_VERSIONS[kind]
    root = f"/apis/{version}" if "/" in version else f"/api/{version}"
    scope = f"/namespaces/{quote(namespace)}" if namespace else ""
    return f"{root}{scope}/{kind.lower()}s"


def _service_with_selector(service: wire.ServiceObject) -> Service | None:
    return service.fact() if service.spec.selector else None


def _selectors(policy: wire.PolicyObject) -> tuple[PolicySelector, ...]:
    return tuple(policy.selectors())


def _name_and_labels(namespace: NamedObject) -> tuple[str, dict[str, str]]:
    return namespace.metadata.name, namespace.metadata.labels or {}


NODES = Resource("/api/v1/nodes", wire.NodeObject, wire.NodeObject.fact, "nodes", sorted_by_name=True)
PODS = Resource("/api/v1/pods", PodObject, PodObject.fact, "pods")
BUDGETS = Resource(watch.BUDGETS, wire.BudgetObject, wire.BudgetObject.fact, "PodDisruptionBudgets")
WORKLOADS = tuple(
    Resource(
        workloads_path(kind), wire.WorkloadObject, partial(wire.WorkloadObject.fact, kind=kind), f"{kind.lower()}s"
    )
    for kind in WORKLOAD_VERSIONS
)
DEPLOYMENTS = Resource(workloads_path("Deployment"), wire.DeploymentObject, wire.DeploymentObject.fact, "deployments")
SERVICES = Resource("/api/v1/services", wire.ServiceObject, _service_with_selector, "services")
POLICIES = Resource("/apis/networking.k8s.io/v1/networkpolicies", wire.PolicyObject, _selectors, "networkpolicies")
VOLUMES = Resource("/api/v1/persistentvolumes", VolumeObject, VolumeObject.fact, "persistentvolumes")
CLAIMS = Resource("/api/v1/persistentvolumeclaims", ClaimObject, ClaimObject.fact, "persistentvolumeclaims")
NAMESPACES = Resource("/api/v1/namespaces", NamedObject, _name_and_labels, "namespaces")
