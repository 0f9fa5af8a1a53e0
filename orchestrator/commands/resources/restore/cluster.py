"""The target cluster of a restore: its kinds, including those that the restore adds, and its existing objects."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from orchestrator.kube.discovery import ResourceType, discover
from orchestrator.kube.manifests import created_again
from orchestrator.kube.objects import ApiObjects

_METADATA = ("uid", "deletionTimestamp", "finalizers")
#: Kinds that make the API server serve others.
_DEFINITIONS = re.compile(b"CustomResourceDefinition|APIService")


class TargetCluster:
    """The kinds and the objects of a cluster. Objects are listed once, when they are first asked for."""

    def __init__(self, api: ApiObjects) -> None:
        found = discover(api)
        self.kinds = {(known.group, known.kind): known for known in found.types}  # by API group and kind
        self._api = api
        self._served = frozenset(self.kinds)
        self._down = found.failed  # API version -> why the cluster does not serve it now
        self._undefined: dict[tuple[str, str], str] = {}  # a kind -> its CRD or APIService, which is not restored
        self._stored: dict[tuple[str, str], dict[str, dict[str, Any]]] = {}
        self._dependents: dict[str, dict[str, str]] = {}

    @property
    def namespaces(self) -> Mapping[str, Mapping[str, Any]]:
        """The namespaces that exist, like `stored`."""
        return self.stored(self.kinds["", "Namespace"], "")

    @property
    def identity(self) -> str:
        """The UID that identifies this cluster, like `ApiObjects.identity`."""
        return str(self.namespaces.get("kube-system", {}).get("uid", ""))

    def find(self, api_version: str, kind: str) -> ResourceType | None:
        """Return what is known of a kind, in whatever version."""
        return self.kinds.get((api_version.rpartition("/")[0], kind))

    def kind_of(self, manifest: Mapping[str, Any]) -> ResourceType:
        """Return the kind of an object. One that the cluster does not have can be selected, too."""
        if known := self.find(manifest["apiVersion"], manifest["kind"]):
            return known
        group, _, version = manifest["apiVersion"].rpartition("/")
        kind, namespaced = manifest["kind"], "namespace" in manifest["metadata"]
        return ResourceType(group, version, kind.lower(), kind, namespaced=namespaced, verbs=frozenset())

    def add_kinds(self, definition: Mapping[str, Any], index: Mapping[str, Any], *, restored: bool) -> None:
        """Add the kinds that the cluster serves because of an object, if that is a CRD or an APIService.

        The index of the export has the kinds of aggregated APIs.
        """
        for known in _defined(definition, index):
            key = known.group, known.kind
            self.kinds.setdefault(key, known)
            if not restored:
                self._undefined[key] = self.kind_of(definition).name

    def why_not_served(self, manifest: Mapping[str, Any]) -> str | None:
        """Return why the cluster does not serve the kind of an object, or "".

        None: the cluster will serve it, because its CRD or APIService is also restored.
        """
        known = self.kind_of(manifest)
        key = known.group, known.kind
        if key in self._served:
            return ""
        definition = self._undefined.get(key)
        if key in self.kinds and not definition:
            return None
        first = f"; restore the object that defines it first, with --kind {definition}" if definition else ""
        return self._down.get(manifest["apiVersion"]) or f"the cluster does not serve this kind{first}"

    def stored(self, known: ResourceType, namespace: str) -> Mapping[str, Mapping[str, Any]]:
        """Return the objects of a kind that exist: name -> `uid`, and `deletionTimestamp` and `finalizers` if any."""
        key = known.full_name, namespace
        if key not in self._stored:
            served = (known.group, known.kind) in self._served
            pages = self._api.pages(known.path(namespace), {}) if served else ()
            found = (stored["metadata"] for page in pages for stored in page)
            self._stored[key] = {
                metadata["name"]: {name: metadata[name] for name in _METADATA if name in metadata} for metadata in found
            }
        return self._stored[key]

    def whole(self, group: str, kind: str) -> dict[str, Mapping[str, Any]]:
        """Return the objects of a cluster-wide kind by name, with all fields."""
        known = self.kinds.get((group, kind))
        pages = self._api.pages(known.path(), {}) if known else ()
        return {stored["metadata"]["name"]: stored for page in pages for stored in page}

    def dependents(self, namespace: str) -> Mapping[str, str]:
        """Return owner UID -> an object in the namespace that it owns and that nothing would recreate.

        The garbage collector deletes an object with the last of its owners.
        """
        if namespace not in self._dependents:
            found = {}
            for known in list(self.kinds.values()):
                if "create" in known.verbs and known.namespaced == bool(namespace) and known.name != "events":
                    for page in self._api.pages(known.path(namespace), {}):
                        for item in page:
                            stored = {"apiVersion": known.api_version, "kind": known.kind, **item}
                            for owner in item["metadata"].get("ownerReferences") or ():
                                if not created_again(stored):
                                    found[owner["uid"]] = f"{known.kind} {item['metadata']['name']}"
            self._dependents[namespace] = found
        return self._dependents[namespace]


def may_define_kinds(content: bytes) -> bool:
    """Whether a file may contain CRDs or APIServices, so that few files are parsed for them."""
    return bool(_DEFINITIONS.search(content.replace(b"\0", b"")))  # UTF-16 contains zero bytes


def _defined(manifest: Mapping[str, Any], index: Mapping[str, Any]) -> Iterator[ResourceType]:
    match manifest:
        case {
            "apiVersion": "apiextensions.k8s.io/v1",
            "spec": {"group": group, "names": {"plural": name, "kind": kind}, "scope": scope, "versions": versions},
        }:
            served = tuple(version["name"] for version in versions if version.get("served"))
            first = served[0] if served else ""
            yield ResourceType(group, first, name, kind, scope == "Namespaced", frozenset(), versions=served)
        case {"apiVersion": "apiregistration.k8s.io/v1", "spec": {"group": group, "version": version}}:
            for known in index.get("kinds", ()):
                if known["apiVersion"] == f"{group}/{version}":
                    name, kind, namespaced = known["resource"], known["kind"], known["namespaced"]
                    yield ResourceType(group, version, name, kind, namespaced, frozenset(), versions=(version,))
        case _:
            pass
