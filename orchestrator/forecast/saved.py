"""A cluster as files, such as `kubectl get -o json` writes them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from orchestrator.decoding import decoder
from orchestrator.errors import ApiForbidden, BadUsage
from orchestrator.kube import wire, wirescheduling
from orchestrator.kube.model import (
    AUTOSCALER_STATUS,
    Budget,
    Deployment,
    Node,
    PersistentVolume,
    Pod,
    Service,
    Webhook,
    Workload,
)
from orchestrator.kube.wirepods import PodObject
from orchestrator.kube.workloads import LISTED
from orchestrator.resources.read_export import read_export

T = TypeVar("T")

#: The command that saves all that a forecast needs.
SAVE = (
    "kubectl get nodes,ns,all,pdb,pv,mutatingwebhookconfigurations,validatingwebhookconfigurations -A -o json "
    "> cluster.json"
)


def read_files(sources: Iterable[Path]) -> ClusterFiles:
    """Read files of JSON or YAML, directories of them, and exports."""
    exports = map(read_export, sources)
    return ClusterFiles(
        (export.name_of(found.path), found.manifest) for export in exports for found in export.objects()
    )


class ClusterFiles:
    """Implements `forecast.command.FactSource`. What the files lack is forbidden, as in a cluster."""

    def __init__(self, objects: Iterable[tuple[str, Mapping[str, Any]]]) -> None:
        """Take objects, each with the name of its file. Of two with the same name, the later one counts."""
        self._objects: dict[tuple[str, str], dict[object, tuple[str, Any]]] = defaultdict(dict)
        for path, manifest in objects:
            kind = manifest["kind"], manifest["apiVersion"].rpartition("/")[0]
            self._objects[kind][manifest["metadata"].get("namespace"), manifest["metadata"]["name"]] = path, manifest
        for needed in ("Node", "Pod"):
            found = [manifest for _, manifest in self._objects[needed, ""].values()]
            if not any(manifest.get("status") for manifest in found):
                what = "with a status" if found else "at all"
                raise BadUsage(f"the files have no {needed.lower()}s {what}", remedy=f"save them so: {SAVE}")

    def _read(self, kind: str, group: str, shape: type[T], *, needed: bool = False) -> list[T]:
        """Decode the objects of a kind. If the cluster must have had some (`needed`), they were not saved."""
        if needed and not self._objects[kind, group]:
            raise ApiForbidden(f"the files have no {kind}", remedy=SAVE)
        found = []
        for path, manifest in self._objects[kind, group].values():
            try:
                found.append(decoder(shape).decode(msgspec.json.encode(manifest)))
            except msgspec.MsgspecError as err:
                raise BadUsage(f"{path}: {kind} {manifest['metadata']['name']}: {err}", remedy=SAVE) from err
        return found

    def nodes(self) -> tuple[Node, ...]:
        return tuple(sorted((n.fact() for n in self._read("Node", "", wire.NodeObject)), key=lambda node: node.name))

    def pods(self) -> tuple[Pod, ...]:
        try:
            return tuple(pod.fact() for pod in self._read("Pod", "", PodObject))
        except msgspec.MsgspecError as err:
            raise BadUsage(f"the rules of a pod cannot be read: {err}", remedy=SAVE) from err

    def budgets(self) -> tuple[Budget, ...]:
        return tuple(budget.fact() for budget in self._read("PodDisruptionBudget", "policy", wire.BudgetObject))

    def workloads(self) -> tuple[Workload, ...]:
        found = [w.fact(kind) for kind, group in sorted(LISTED) for w in self._read(kind, group, wire.WorkloadObject)]
        if not found:
            raise ApiForbidden("the files have no controllers", remedy=SAVE)
        return tuple(found)

    def deployments(self, namespace: str) -> tuple[Deployment, ...]:
        return tuple(each.fact() for each in self._read("Deployment", "apps", wire.DeploymentObject, needed=True))

    def services(self, namespace: str) -> tuple[Service, ...]:
        found = (service.fact() for service in self._read("Service", "", wire.ServiceObject, needed=True))
        return tuple(service for service in found if service.selector)

    def volumes(self) -> tuple[PersistentVolume, ...]:
        claimed = any(pod.claims for pod in self.pods())
        return tuple(v.fact() for v in self._read("PersistentVolume", "", wirescheduling.VolumeObject, needed=claimed))

    def webhooks(self) -> tuple[Webhook, ...]:
        group, shape = "admissionregistration.k8s.io", wirescheduling.WebhooksObject
        lists = (self._read(f"{which}WebhookConfiguration", group, shape) for which in ("Mutating", "Validating"))
        return tuple(hook for found in lists for configuration in found for hook in configuration.facts())

    def namespaces(self) -> Mapping[str, Mapping[str, str]]:
        found = self._read("Namespace", "", wirescheduling.NamedObject, needed=True)
        return {each.metadata.name: each.metadata.labels or {} for each in found}

    def autoscaled(self) -> bool:
        return ("kube-system", AUTOSCALER_STATUS) in self._objects["ConfigMap", ""]

    def may_patch_pods(self, namespace: str) -> bool:
        return True
