"""The target cluster of a restore: its kinds, including those that the restore adds, and its existing objects."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from orchestrator.errors import ApiForbidden
from orchestrator.kube.discovery import ResourceType, discover
from orchestrator.kube.manifests import belongs_to_pod_or_node, is_recreated_by_kubernetes
from orchestrator.kube.objects import ApiObjects

_CACHED_METADATA_FIELDS = ("uid", "deletionTimestamp", "finalizers")
#: Kinds that make the API server serve others.
_DEFINING_KINDS = re.compile(b"CustomResourceDefinition|APIService")


class TargetCluster:
    """The kinds and the objects of a cluster. Objects are listed once, when they are first asked for."""

    def __init__(self, api: ApiObjects) -> None:
        discovery = discover(api)
        self.kinds = {(resource.group, resource.kind): resource for resource in discovery.types}
        self._api = api
        self._served_kinds = frozenset(self.kinds)  # before `add_kinds` adds those of the export
        self._discovery_errors = discovery.failed  # API version -> why the cluster does not serve it now
        # The kinds whose CRD or APIService is in the export, but will not be restored. The value is what --kind needs
        # to select it: `customresourcedefinitions` or `apiservices`.
        self._skipped_definitions: dict[tuple[str, str], str] = {}
        self._metadata_cache: dict[tuple[str, str], dict[str, dict[str, Any]]] = {}  # by (resource, namespace)
        self._defaults: set[tuple[str, str, str]] = set()  # resource, namespace and name, of the cached objects
        self._dependents: dict[str, dict[str, str]] = {}  # by namespace

    @property
    def namespaces(self) -> Mapping[str, Mapping[str, Any]]:
        """The name of each existing namespace -> its metadata."""
        return self.existing_metadata(self.kinds["", "Namespace"], namespace="")

    @property
    def identity(self) -> str:
        """The UID that identifies this cluster, like `ApiObjects.identity`."""
        return str(self.namespaces.get("kube-system", {}).get("uid", ""))

    def find(self, api_version: str, kind: str) -> ResourceType | None:
        """Return what is known of a kind, in whatever version."""
        return self.kinds.get((api_version.rpartition("/")[0], kind))

    def kind_of(self, manifest: Mapping[str, Any]) -> ResourceType:
        """Return the kind of an object. An unknown kind gets a placeholder, so that --kind can still select it."""
        if resource := self.find(manifest["apiVersion"], manifest["kind"]):
            return resource
        group, _, version = manifest["apiVersion"].rpartition("/")
        kind = manifest["kind"]
        namespaced = "namespace" in manifest["metadata"]
        return ResourceType(group, version, kind.lower(), kind, namespaced=namespaced, verbs=frozenset())

    def add_kinds(self, definition: Mapping[str, Any], index: Mapping[str, Any], *, will_be_restored: bool) -> None:
        """Register the kinds that a CRD or APIService of the export defines. Ignore any other object.

        An APIService does not list its kinds, so they come from `index`, the file that describes the export.
        """
        for resource in _kinds_defined_by(definition, index):
            key = resource.group, resource.kind
            self.kinds.setdefault(key, resource)
            if not will_be_restored:
                self._skipped_definitions[key] = self.kind_of(definition).name

    def is_kind_added_by_restore(self, manifest: Mapping[str, Any]) -> bool:
        """Whether the cluster will only serve an object's kind once this run has restored its CRD or APIService."""
        resource = self.kind_of(manifest)
        key = resource.group, resource.kind
        is_only_defined_by_export = key in self.kinds and key not in self._served_kinds
        is_definition_skipped = key in self._skipped_definitions
        return is_only_defined_by_export and not is_definition_skipped

    def why_not_served(self, manifest: Mapping[str, Any]) -> str | None:
        """Return why the cluster does not serve an object's kind now; None if it does."""
        resource = self.kind_of(manifest)
        key = resource.group, resource.kind
        if key in self._served_kinds:
            return None
        definition = self._skipped_definitions.get(key)
        hint = f"; restore the object that defines it first, with --kind {definition}" if definition else ""
        return self._discovery_errors.get(manifest["apiVersion"]) or f"the cluster does not serve this kind{hint}"

    def existing_metadata(self, resource: ResourceType, namespace: str) -> Mapping[str, Mapping[str, Any]]:
        """Return the objects of a kind that exist: name -> `uid`, and `deletionTimestamp` and `finalizers` if any."""
        key = resource.full_name, namespace
        if key not in self._metadata_cache:
            by_name = {}
            if (resource.group, resource.kind) in self._served_kinds:
                for item in self._list(resource, namespace):
                    metadata = item["metadata"]
                    by_name[metadata["name"]] = {
                        field: metadata[field] for field in _CACHED_METADATA_FIELDS if field in metadata
                    }
                    if is_recreated_by_kubernetes({"apiVersion": resource.api_version, "kind": resource.kind, **item}):
                        self._defaults.add((*key, metadata["name"]))
            self._metadata_cache[key] = by_name
        return self._metadata_cache[key]

    def may_exist(self, resource: ResourceType, namespace: str, name: str) -> bool:
        """Return whether an object exists, or this user is not allowed to find out."""
        try:
            return name in self.existing_metadata(resource, namespace)
        except ApiForbidden:
            return True

    def is_default(self, resource: ResourceType, namespace: str, name: str) -> bool:
        """Whether an object exists, and is as Kubernetes created it."""
        return (
            name in self.existing_metadata(resource, namespace)
            and (resource.full_name, namespace, name) in self._defaults
        )

    def full_objects(self, group: str, kind: str) -> dict[str, Mapping[str, Any]]:
        """Return the objects of a cluster-wide kind by name, with all fields."""
        resource = self.kinds.get((group, kind))
        if resource is None:
            return {}
        return {item["metadata"]["name"]: item for item in self._list(resource, namespace="")}

    def dependents(self, namespace: str) -> Mapping[str, str]:
        """Return owner UID -> an object in the namespace that it owns and that nothing would recreate.

        The garbage collector deletes an object with the last of its owners.
        """
        if namespace not in self._dependents:
            dependents: dict[str, str] = {}
            for item in self._all_objects(namespace):
                owners = item["metadata"].get("ownerReferences") or ()
                if not is_recreated_by_kubernetes(item) and not belongs_to_pod_or_node(owners):
                    dependents |= {owner["uid"]: f"{item['kind']} {item['metadata']['name']}" for owner in owners}
            self._dependents[namespace] = dependents
        return self._dependents[namespace]

    def _all_objects(self, namespace: str) -> Iterator[dict[str, Any]]:
        """Yield the objects in a namespace, or the cluster-scoped ones for "". Skip events and read-only kinds."""
        for resource in list(self.kinds.values()):
            is_in_scope = resource.namespaced == bool(namespace)
            is_skipped = resource.name == "events" or "create" not in resource.verbs
            if is_in_scope and not is_skipped:
                for item in self._list(resource, namespace):
                    yield {"apiVersion": resource.api_version, "kind": resource.kind, **item}

    def _list(self, resource: ResourceType, namespace: str) -> Iterator[dict[str, Any]]:
        for page in self._api.pages(resource.path(namespace), {}):
            yield from page


def may_define_kinds(content: bytes) -> bool:
    """Whether a file may contain CRDs or APIServices, so that few files are parsed for them."""
    return bool(_DEFINING_KINDS.search(content.replace(b"\0", b"")))  # UTF-16 contains zero bytes


def _kinds_defined_by(manifest: Mapping[str, Any], index: Mapping[str, Any]) -> Iterator[ResourceType]:
    match manifest:
        case {
            "apiVersion": "apiextensions.k8s.io/v1",
            "spec": {"group": group, "names": {"plural": name, "kind": kind}, "scope": scope, "versions": versions},
        }:
            served = tuple(version["name"] for version in versions if version.get("served"))
            default_version = served[0] if served else ""
            yield ResourceType(
                group, default_version, name, kind, namespaced=scope == "Namespaced", verbs=frozenset(), versions=served
            )
        case {"apiVersion": "apiregistration.k8s.io/v1", "spec": {"group": group, "version": version}}:
            for resource in index.get("kinds", ()):
                if resource["apiVersion"] == f"{group}/{version}":
                    name = resource["resource"]
                    kind = resource["kind"]
                    namespaced = resource["namespaced"]
                    yield ResourceType(group, version, name, kind, namespaced, verbs=frozenset(), versions=(version,))
        case _:
            pass
