"""The objects of saved files, by kind and name. Pure.

`forecast --from` reads these instead of a cluster. `saved_input` fills a `SavedObjects`, and `saved_gaps` uses it to
warn about objects that the user seems to have left out.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Any, NamedTuple

from orchestrator.kube.workloads import KNOWN_CONTROLLER_KINDS
from orchestrator.messages import suggest

_NEEDED = "nodes,ns,all,pdb,pv,pvc,netpol,mutatingwebhookconfigurations,validatingwebhookconfigurations"
#: The command that prints everything that a forecast needs.
GET_ALL = suggest.kubectl("get", _NEEDED, "-A", "-o", "json", "--show-managed-fields")

Manifest = Mapping[str, Any]


class SavedKind(NamedTuple):
    """A kind and its API group."""

    name: str
    group: str


#: The built-in kinds that control pods.
CONTROLLERS = frozenset(SavedKind(name, group) for name, group in KNOWN_CONTROLLER_KINDS)
NODE = SavedKind("Node", "")
POD = SavedKind("Pod", "")
NAMESPACE = SavedKind("Namespace", "")
SERVICE = SavedKind("Service", "")
CONFIG_MAP = SavedKind("ConfigMap", "")
VOLUME = SavedKind("PersistentVolume", "")
DEPLOYMENT = SavedKind("Deployment", "apps")
REPLICA_SET = SavedKind("ReplicaSet", "apps")
JOB = SavedKind("Job", "batch")
PDB = SavedKind("PodDisruptionBudget", "policy")
WEBHOOKS = (
    SavedKind("MutatingWebhookConfiguration", "admissionregistration.k8s.io"),
    SavedKind("ValidatingWebhookConfiguration", "admissionregistration.k8s.io"),
)


def save_hint() -> str:
    """Return the hint that shows how to save a cluster."""
    return f"save the objects with: {GET_ALL} > cluster.json"


class SavedOwner(NamedTuple):
    """The built-in controller of a pod."""

    kind: SavedKind
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind.name} {self.namespace}/{self.name}"


def kind_of(typed: Manifest) -> SavedKind:
    """Return the kind of an object or of an owner reference."""
    kind = typed["kind"]
    group = typed.get("apiVersion", "").rpartition("/")[0]
    # Source: Kubernetes, "Deprecated API Migration Guide", v1.16: these kinds moved from extensions to apps.
    if group == "extensions" and (kind, "apps") in CONTROLLERS:
        return SavedKind(kind, "apps")
    return SavedKind(kind, group)


def namespace_of(manifest: Manifest) -> str:
    """Return the namespace of an object, or ""."""
    return manifest["metadata"].get("namespace") or ""


def display_name(manifest: Manifest) -> str:
    """Return `namespace/name`, or the name of a cluster-scoped object."""
    return f"{namespace_of(manifest)}/{manifest['metadata']['name']}".removeprefix("/")


class SavedManifest(NamedTuple):
    """An object, and the file that it came from."""

    path: str
    manifest: Manifest


def _namespace_and_name(manifest: Manifest) -> tuple[str, str]:
    return namespace_of(manifest), manifest["metadata"]["name"]


class SavedObjects:
    """Objects, and what the files show about how they were saved."""

    def __init__(self, objects: Iterable[tuple[str, Manifest]] = ()) -> None:
        # By kind, and then by namespace and name.
        self._objects: dict[SavedKind, dict[tuple[str, str], SavedManifest]] = defaultdict(dict)
        self.typed_lists: set[SavedKind] = set()  # kinds that were saved as a list of their own, which may be empty
        self.cluster_wide: set[SavedKind] = set()  # kinds that were evidently saved from all namespaces
        self.without_namespace: list[str] = []  # namespaced objects that were put into `default`
        self.problems: list[str] = []  # notes about the files themselves
        for path, manifest in objects:
            self.add(path, manifest)

    def add(self, path: str, manifest: Manifest) -> None:
        """Add an object, or replace the one with the same name."""
        self._objects[kind_of(manifest)][_namespace_and_name(manifest)] = SavedManifest(path, manifest)

    def remove(self, manifest: Manifest) -> None:
        """Remove an object, if it is there."""
        self._objects[kind_of(manifest)].pop(_namespace_and_name(manifest), None)

    def has(self, kind: SavedKind) -> bool:
        """Return whether the kind was saved, even if the cluster has no such objects."""
        return bool(self._objects[kind]) or kind in self.typed_lists

    def get(self, kind: SavedKind, namespace: str, name: str) -> Manifest | None:
        """Return an object, or None."""
        saved = self._objects[kind].get((namespace, name))
        return saved.manifest if saved else None

    def with_paths(self, kind: SavedKind) -> list[SavedManifest]:
        """Return the objects of a kind, each with the name of its file."""
        return list(self._objects[kind].values())

    def manifests(self, kind: SavedKind) -> list[Manifest]:
        """Return the objects of a kind."""
        return [manifest for _, manifest in self._objects[kind].values()]

    def namespaces_with(self, *kinds: SavedKind) -> set[str]:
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
        if reference.get("controller") and kind_of(reference) in CONTROLLERS:
            return SavedOwner(kind_of(reference), namespace_of(manifest), reference["name"])
    return None
