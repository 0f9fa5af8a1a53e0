"""A cluster as files, such as `kubectl get -o json` writes them."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from functools import cached_property, partial
from pathlib import Path
from typing import Any, Self

import msgspec

from orchestrator.commands.forecast import saved_gaps
from orchestrator.commands.forecast.saved_input import read_sources
from orchestrator.commands.forecast.saved_objects import (
    CONFIG_MAP,
    CONTROLLERS,
    DEPLOYMENT,
    NODE,
    POD,
    WEBHOOKS,
    SavedKind,
    SavedObjects,
    display_name,
    save_hint,
)
from orchestrator.errors import ApiForbidden, BadUsage
from orchestrator.formats.decoding import decoder
from orchestrator.kube import wire, wirescheduling
from orchestrator.kube.admission import NewPod, Refusal
from orchestrator.kube.model import (
    AUTOSCALER_STATUS,
    Budget,
    Claim,
    Deployment,
    EvictionRequest,
    MoveRecord,
    Node,
    PersistentVolume,
    Pod,
    PolicySelector,
    Service,
    Webhook,
    Workload,
)
from orchestrator.kube.recent import RecentReads
from orchestrator.kube.resources import WORKLOAD_VERSIONS
from orchestrator.kube.wirepods import PodObject, read_new_pod

__all__ = ["ClusterFiles", "read_files"]

_CORE_GROUP = ""


def read_files(sources: Iterable[Path]) -> ClusterFiles:
    """Read JSON or YAML files, directories of them, exports, and standard input (`-`)."""
    return ClusterFiles(read_sources(list(sources)))


class ClusterFiles:
    """Answers the forecast's queries (`FactSource`) from files. The forecast always asks for all namespaces.

    A query raises ApiForbidden if a kind that the cluster must have was not saved. The forecast then reports the kind
    as not read, as it does without an RBAC permission. `notes` reports all other gaps.
    """

    def __init__(self, objects: SavedObjects | Iterable[tuple[str, Mapping[str, Any]]]) -> None:
        """Accept objects, each with the name of its file. Of two with the same name, the later one is used."""
        self._saved = objects if isinstance(objects, SavedObjects) else SavedObjects(objects)
        self._volumes_were_queried = False
        self._recent = RecentReads()
        _require_with_status(self._saved, NODE)
        _require_with_status(self._saved, POD)

    def notes(self) -> tuple[str, ...]:
        """Return what is missing from the files. Volumes are only checked if the forecast has asked for them."""
        gaps = saved_gaps.find(self._saved, self.pods(), self.budgets(), self._services())
        if self._volumes_were_queried:
            gaps += saved_gaps.find_in_volumes(self._saved, self.pods(), self._volumes())
        return (*self._saved.problems, *gaps)

    def _require_saved(self, kind: str, group: str) -> None:
        if not self._saved.has(SavedKind(kind, group)):
            raise ApiForbidden(f"the files contain no {kind}", remedy=save_hint())

    def _read[DecodedT, FactT](
        self, kind: str, group: str, shape: type[DecodedT], convert: Callable[[DecodedT], FactT]
    ) -> list[FactT]:
        """Decode and convert the objects of a kind."""
        objects = []
        for path, manifest in self._saved.with_paths(SavedKind(kind, group)):
            try:
                as_json = msgspec.json.encode(manifest)  # to use the same decoder as for the API server's responses
                decoded = decoder(shape).decode(as_json)
                objects.append(convert(decoded))
            except (msgspec.MsgspecError, ValueError, KeyError, TypeError, RecursionError) as err:
                cause = f"the field {err} is missing" if isinstance(err, KeyError) else str(err)
                remedy = f"fix the file, or {save_hint()}"
                raise BadUsage(f"{path}: {kind} {display_name(manifest)}: {cause}", remedy=remedy) from err
        return objects

    def nodes(self) -> tuple[Node, ...]:
        return tuple(
            sorted(self._read("Node", _CORE_GROUP, wire.NodeObject, _validated_node), key=lambda node: node.name)
        )

    def pods(self) -> tuple[Pod, ...]:
        return self._pods

    @cached_property
    def _pods(self) -> tuple[Pod, ...]:
        return tuple(self._read("Pod", _CORE_GROUP, PodObject, _validated_pod))

    def budgets(self) -> tuple[Budget, ...]:
        return tuple(self._read("PodDisruptionBudget", "policy", wire.BudgetObject, wire.BudgetObject.fact))

    def workloads(self) -> tuple[Workload, ...]:
        if saved_gaps.lacks_all_controllers(self._saved):
            raise ApiForbidden("the files contain no controllers", remedy=save_hint())
        objects: list[Workload] = []
        for kind, group in sorted(CONTROLLERS):
            objects += self._read(kind, group, wire.WorkloadObject, partial(wire.WorkloadObject.fact, kind=kind))
        return tuple(objects)

    def deployments(self, namespace: str) -> tuple[Deployment, ...]:
        if any(owner.kind == DEPLOYMENT for owner in self._saved.pods_by_owner):
            self._require_saved("Deployment", "apps")
        return tuple(self._read("Deployment", "apps", wire.DeploymentObject, wire.DeploymentObject.fact))

    def services(self, namespace: str) -> tuple[Service, ...]:
        self._require_saved("Service", _CORE_GROUP)  # every cluster has default/kubernetes
        return self._services()

    def _services(self) -> tuple[Service, ...]:
        objects = self._read("Service", _CORE_GROUP, wire.ServiceObject, wire.ServiceObject.fact)
        return tuple(service for service in objects if service.selector)

    def volumes(self) -> tuple[PersistentVolume, ...]:
        if any(pod.claims for pod in self.pods()):
            self._require_saved("PersistentVolume", _CORE_GROUP)
        self._volumes_were_queried = True
        return self._volumes()

    def _volumes(self) -> tuple[PersistentVolume, ...]:
        return tuple(
            self._read("PersistentVolume", _CORE_GROUP, wirescheduling.VolumeObject, wirescheduling.VolumeObject.fact)
        )

    def claims(self) -> tuple[Claim, ...] | None:
        if any(pod.claims for pod in self.pods()):
            self._require_saved("PersistentVolumeClaim", _CORE_GROUP)
        elif not self._saved.has(SavedKind("PersistentVolumeClaim", _CORE_GROUP)):
            return None  # not worth a note, but a PVC that only a template mounts may well exist
        shape = wirescheduling.ClaimObject
        return tuple(self._read("PersistentVolumeClaim", _CORE_GROUP, shape, shape.fact))

    def last_replicas(self) -> Mapping[str, tuple[str, ...]]:
        raise ApiForbidden("Longhorn's replicas are not read from files", remedy="run the forecast on the cluster")

    def webhooks(self) -> tuple[Webhook, ...]:
        shape = wirescheduling.WebhooksObject
        webhooks: list[Webhook] = []
        for kind, group in WEBHOOKS:
            for configuration in self._read(kind, group, shape, shape.facts):
                webhooks += configuration
        return tuple(webhooks)

    def namespaces(self) -> Mapping[str, Mapping[str, str]]:
        self._require_saved("Namespace", _CORE_GROUP)
        objects = self._read("Namespace", _CORE_GROUP, wirescheduling.NamedObject, lambda namespace: namespace.metadata)
        return {metadata.name: metadata.labels or {} for metadata in objects}

    def has_cluster_autoscaler(self) -> bool:
        return self._saved.get(CONFIG_MAP, "kube-system", AUTOSCALER_STATUS) is not None

    def policies(self) -> tuple[PolicySelector, ...]:
        objects = self._read("NetworkPolicy", "networking.k8s.io", wire.PolicyObject, lambda p: [*p.selectors()])
        return tuple(selector for selectors in objects for selector in selectors)

    def check_new_pod(self, namespace: str, controller: str, kind: str = "ReplicaSet") -> NewPod:
        api_version = WORKLOAD_VERSIONS[kind]
        manifest = self._saved.get(SavedKind(kind, api_version.rpartition("/")[0]), namespace, controller)
        try:
            owner = decoder(wire.ControllerObject).decode(msgspec.json.encode(manifest))
            pod = owner.new_pod(kind, api_version)
        except msgspec.MsgspecError, TypeError, AttributeError:  # it was not saved, or its template is malformed
            return NewPod()
        return read_new_pod(owner, msgspec.json.encode(pod), refusal=None, admitted=False)

    # The next three need a live cluster, so with files they report no obstacles.

    def policy_engines(self) -> tuple[str, ...]:
        return ()

    def check_relabel(self, pod: Pod, labels: Mapping[str, str | None], record: MoveRecord) -> Refusal | None:
        return None

    def eviction_requests(self, node: str) -> tuple[EvictionRequest, ...] | None:
        return ()

    def as_of_now(self) -> Self:
        return self  # files do not change

    def recent_reads(self) -> RecentReads:
        return self._recent


def _require_with_status(saved: SavedObjects, kind: SavedKind) -> None:
    """Raise BadUsage unless an object of this kind has a status. Problems with the files may explain why none has."""
    manifests = saved.manifests(kind)
    plural = f"{kind.name.lower()}s"
    causes = "".join(f" ({problem})" for problem in saved.problems)
    if not manifests:
        raise BadUsage(f"the files contain no {plural} at all{causes}", remedy=save_hint())
    if not any(manifest.get("status") for manifest in manifests):
        raise BadUsage(f"the files contain no {plural} with a status{causes}", remedy=save_hint())


def _validated_node(decoded: wire.NodeObject) -> Node:
    _check_quantities(decoded.status.allocatable)
    return decoded.fact()


def _validated_pod(decoded: PodObject) -> Pod:
    spec = decoded.spec
    containers = (*(spec.containers or ()), *(spec.init_containers or ()))
    for resources in (spec.resources, *(container.resources for container in containers)):
        _check_quantities(resources.requests if resources else None)
    try:
        return decoded.fact()
    except msgspec.MsgspecError as err:
        raise ValueError(f"the rules of a pod cannot be read: {err}") from err


def _check_quantities(quantities: Mapping[str, str | float] | None) -> None:
    """Refuse what `wire.quantity` turns into NaN, which would make every comparison false."""
    for resource, value in (quantities or {}).items():
        if math.isnan(wire.quantity(str(value))):
            raise ValueError(f"invalid quantity for {resource}: {value!r}")
