"""The objects of saved files, by kind and name. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Any, NamedTuple

from orchestrator import suggest
from orchestrator.kube.workloads import LISTED

_NEEDED = "nodes,ns,all,pdb,pv,netpol,mutatingwebhookconfigurations,validatingwebhookconfigurations"
#: The command that prints everything that a forecast needs.
GET_ALL = suggest.kubectl("get", _NEEDED, "-A", "-o", "json", "--show-managed-fields")

Manifest = Mapping[str, Any]
#: A kind and its API group.
Kind = tuple[str, str]

NODE, POD, NAMESPACE, SERVICE = ("Node", ""), ("Pod", ""), ("Namespace", ""), ("Service", "")
CONFIG_MAP, VOLUME = ("ConfigMap", ""), ("PersistentVolume", "")
DEPLOYMENT, REPLICA_SET, JOB = ("Deployment", "apps"), ("ReplicaSet", "apps"), ("Job", "batch")
PDB = ("PodDisruptionBudget", "policy")
WEBHOOKS = (
    ("MutatingWebhookConfiguration", "admissionregistration.k8s.io"),
    ("ValidatingWebhookConfiguration", "admissionregistration.k8s.io"),
)


def save_hint() -> str:
    """Return the hint that shows how to save a cluster."""
    return f"save the objects with: {GET_ALL} > cluster.json"


class SavedOwner(NamedTuple):
    """The built-in controller of a pod."""

    kind: Kind
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind[0]} {self.namespace}/{self.name}"


def kind_of(typed: Manifest) -> Kind:
    """Return the kind of an object or of an owner reference."""
    kind, group = typed["kind"], typed.get("apiVersion", "").rpartition("/")[0]
    # Source: Kubernetes, "Deprecated API Migration Guide", v1.16: these kinds moved from extensions to apps.
    if group == "extensions" and (kind, "apps") in LISTED:
        return kind, "apps"
    return kind, group


def namespace_of(manifest: Manifest) -> str:
    """Return the namespace of an object, or ""."""
    return manifest["metadata"].get("namespace") or ""


def display_name(manifest: Manifest) -> str:
    """Return `namespace/name`, or the name of a cluster-scoped object."""
    return f"{namespace_of(manifest)}/{manifest['metadata']['name']}".removeprefix("/")


class SavedObjects:
    """Objects, and what the files show about how they were saved."""

    def __init__(self, objects: Iterable[tuple[str, Manifest]] = ()) -> None:
        self._objects: dict[Kind, dict[tuple[str, str], tuple[str, Manifest]]] = defaultdict(dict)
        self.typed_lists: set[Kind] = set()  # kinds that were saved as a list of their own, which may be empty
        self.cluster_wide: set[Kind] = set()  # kinds that were evidently saved from all namespaces
        self.without_namespace: list[str] = []  # namespaced objects that were put into `default`
        self.problems: list[str] = []  # notes about the files themselves
        for path, manifest in objects:
            self.add(path, manifest)

    def add(self, path: str, manifest: Manifest) -> None:
        """Add an object, or replace the one with the same name."""
        self._objects[kind_of(manifest)][namespace_of(manifest), manifest["metadata"]["name"]] = path, manifest

    def remove(self, manifest: Manifest) -> None:
        """Remove an object, if it is there."""
        self._objects[kind_of(manifest)].pop((namespace_of(manifest), manifest["metadata"]["name"]), None)

    def has(self, kind: Kind) -> bool:
        """Return whether the kind was saved, even if the cluster has no such objects."""
        return bool(self._objects[kind]) or kind in self.typed_lists

    def get(self, kind: Kind, namespace: str, name: str) -> Manifest | None:
        """Return an object, or None."""
        found = self._objects[kind].get((namespace, name))
        return found[1] if found else None

    def with_paths(self, kind: Kind) -> list[tuple[str, Manifest]]:
        """Return the objects of a kind, each with the name of its file."""
        return list(self._objects[kind].values())

    def manifests(self, kind: Kind) -> list[Manifest]:
        """Return the objects of a kind."""
        return [manifest for _, manifest in self._objects[kind].values()]

    def namespaces_with(self, *kinds: Kind) -> set[str]:
        """Return the namespaces that contain objects of these kinds."""
        return {namespace for kind in kinds for namespace, _ in self._objects[kind]}

    @cached_property
    def pods_by_owner(self) -> Counter[SavedOwner]:
        """The number of unfinished pods of each controller. Use it only after all files are read."""
        pods = (pod for pod in self.manifests(POD) if pod.get("status", {}).get("phase") not in ("Succeeded", "Failed"))
        return Counter(owner for owner in map(self._owner, pods) if owner)

    def _owner(self, pod: Manifest) -> SavedOwner | None:
        """Return the controller of a pod. A Deployment represents its ReplicaSets, which need not be saved."""
        owner = _controller(pod)
        if owner is None or owner.kind != REPLICA_SET:
            return owner
        if replica_set := self.get(*owner):
            return _controller(replica_set) or owner
        # Source: deployment controller, `sync.go`, getNewReplicaSet: the name is the Deployment's, plus the hash.
        name, _, suffix = owner.name.rpartition("-")
        if suffix == pod["metadata"].get("labels", {}).get("pod-template-hash"):
            return SavedOwner(DEPLOYMENT, owner.namespace, name)
        return owner


def _controller(manifest: Manifest) -> SavedOwner | None:
    for reference in manifest["metadata"].get("ownerReferences") or ():
        if reference.get("controller") and kind_of(reference) in LISTED:
            return SavedOwner(kind_of(reference), namespace_of(manifest), reference["name"])
    return None
