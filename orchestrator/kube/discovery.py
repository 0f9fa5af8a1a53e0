"""Ask an API server which kinds of objects it serves, custom resources and aggregated APIs included."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from typing import Protocol
from urllib.parse import quote

import msgspec

from orchestrator.errors import FactUnreadable
from orchestrator.formats.decoding import decoder
from orchestrator.kube.wire import Wire

#: Source: API concepts, "Aggregated discovery": one document for all groups, stable since Kubernetes 1.30, and in
#: beta with the same fields since 1.27. Older servers choose the last type, and list only their groups.
ACCEPT = (
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,"
    "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,"
    "application/json"
)
#: How many groups of an older server are read at once.
_PARALLEL_REQUESTS = 4
_CORE_GROUP = ""
_STALE = "Stale"
#: Kinds that two groups serve from the same objects -> the group that is kept.
#: Source: kube-apiserver, `DefaultStorageFactory`, cohabitating resources.
_DUPLICATES = {("events.k8s.io", "events"): _CORE_GROUP, ("extensions", "ingresses"): "networking.k8s.io"}


@dataclass(frozen=True, slots=True)
class ResourceType:
    """A resource type, in the version of its group that the server prefers."""

    group: str  # "" for the core group
    version: str
    name: str  # the plural, as in paths
    kind: str
    namespaced: bool
    verbs: frozenset[str]
    aliases: frozenset[str] = frozenset()  # the singular and short names, such as `deploy`
    #: All versions that the server serves, the preferred one first.
    versions: tuple[str, ...] = field(default=(), compare=False)

    @property
    def api_version(self) -> str:
        """The `apiVersion` of the objects."""
        return f"{self.group}/{self.version}" if self.group else self.version

    @property
    def full_name(self) -> str:
        """The name with the group, such as `deployments.apps`."""
        return f"{self.name}.{self.group}" if self.group else self.name

    def path(self, namespace: str = "", name: str = "") -> str:
        """Return the path of all objects, of those in a namespace, or of one object."""
        parts = [f"/apis/{self.api_version}" if self.group else f"/api/{self.version}"]
        if namespace:
            parts += ["namespaces", quote(namespace, safe="")]
        parts.append(self.name)
        if name:
            parts.append(quote(name, safe=""))
        return "/".join(parts)

    def is_called(self, text: str) -> bool:
        """Whether `text` refers to this kind: `deploy`, `Deployment`, `deployments.apps`, `deployments.v1.apps`."""
        name, _, group = text.lower().partition(".")
        known = {self.name, self.kind.lower(), *self.aliases}
        return name in known and group in ("", self.group, f"{self.version}.{self.group}")

    def is_selected_by(self, text: str) -> bool:
        """Whether `text` refers to this kind, or to its whole API group."""
        return bool(text) and (self.is_called(text) or self.group == text)


@dataclass(frozen=True, slots=True)
class Discovery:
    """What an API server serves."""

    types: tuple[ResourceType, ...]  # by group and name
    failed: Mapping[str, str]  # `metrics.k8s.io/v1beta1` -> why its kinds are not known


class _Kind(Wire):
    kind: str = ""


class _Resource(Wire):
    resource: str
    response_kind: _Kind = msgspec.field(default_factory=_Kind)
    scope: str = ""
    singular_resource: str = ""
    short_names: list[str] | None = None
    verbs: list[str] | None = None


class _Version(Wire):
    version: str
    resources: list[_Resource] | None = None
    freshness: str = ""


class _Name(Wire):
    name: str = ""


class _Group(Wire):
    metadata: _Name = msgspec.field(default_factory=_Name)
    versions: list[_Version] | None = None


class _UnaggregatedGroup(Wire):
    name: str
    versions: list[_Version] | None = None  # without their resources
    preferred_version: _Version | None = None


class _Groups(Wire):
    """An APIGroupDiscoveryList. Older servers send APIVersions for the core group, and an APIGroupList."""

    kind: str = ""
    items: list[_Group] | None = None
    versions: list[str] | None = None
    groups: list[_UnaggregatedGroup] | None = None


class _UnaggregatedResource(Wire):
    name: str
    kind: str = ""
    namespaced: bool = False
    singular_name: str = ""
    short_names: list[str] | None = None
    verbs: list[str] | None = None

    def aggregated(self) -> _Resource:
        return _Resource(
            resource=self.name,
            response_kind=_Kind(kind=self.kind),
            scope="Namespaced" if self.namespaced else "Cluster",
            singular_resource=self.singular_name,
            short_names=self.short_names,
            verbs=self.verbs,
        )


class _ResourceList(Wire):
    resources: list[_UnaggregatedResource] | None = None


class DocumentReader(Protocol):
    """What discovery needs of an API client."""

    def document[T](self, path: str, body_decoder: msgspec.json.Decoder[T], *, accept: str) -> T:
        """Read and decode one document."""

    def document_if_available[T](self, path: str, body_decoder: msgspec.json.Decoder[T]) -> T | None:
        """Like `document`, but return None at once if the server behind this path is unavailable."""


def discover(reader: DocumentReader, roots: Iterable[str] = ("/api", "/apis")) -> Discovery:
    """List the kinds whose objects can be listed, each once. `/api` serves the core group, `/apis` all others."""
    served: list[ResourceType] = []
    failed: dict[str, str] = {}
    for path in roots:
        for group, version in _group_versions(reader, path):
            if version.freshness == _STALE:
                failed[f"{group}/{version.version}"] = "its API server is not responding"
            else:
                served += _listable_types(group, version)
    types = _in_preferred_versions(served)
    for (duplicate_group, name), preferred_group in _DUPLICATES.items():
        if (preferred_group, name) in types:
            types.pop((duplicate_group, name), None)
    return Discovery(tuple(types[key] for key in sorted(types)), failed)


def _group_versions(reader: DocumentReader, root: str) -> list[tuple[str, _Version]]:
    """Return each version of each group with its resources. A group's preferred version comes first."""
    answer = reader.document(root, decoder(_Groups), accept=ACCEPT)
    if answer.kind == "APIGroupDiscoveryList":
        return [(group.metadata.name, version) for group in answer.items or () for version in group.versions or ()]
    if answer.kind not in ("APIVersions", "APIGroupList"):
        raise FactUnreadable(
            f"the response to {root} is not a list of API groups", remedy="check any proxy in front of the API server"
        )
    names = [(_CORE_GROUP, version) for version in answer.versions or ()]
    for group in answer.groups or ():
        preferred_first = sorted(group.versions or (), key=lambda version: version != group.preferred_version)
        names += [(group.name, version.version) for version in preferred_first]
    with ThreadPoolExecutor(_PARALLEL_REQUESTS) as pool:
        return list(pool.map(lambda name: _read_group_version(reader, *name), names))


def _read_group_version(reader: DocumentReader, group: str, version: str) -> tuple[str, _Version]:
    path = f"/apis/{group}/{version}" if group else f"/api/{version}"
    listed = reader.document_if_available(path, decoder(_ResourceList))
    if listed is None:
        return group, _Version(version=version, freshness=_STALE)
    without_subresources = [each.aggregated() for each in listed.resources or () if "/" not in each.name]
    return group, _Version(version=version, resources=without_subresources)


def _in_preferred_versions(preferred_first: Iterable[ResourceType]) -> dict[tuple[str, str], ResourceType]:
    by_group_and_name: dict[tuple[str, str], list[ResourceType]] = {}
    for resource in preferred_first:
        by_group_and_name.setdefault((resource.group, resource.name), []).append(resource)
    return {
        key: replace(variants[0], versions=tuple(variant.version for variant in variants))
        for key, variants in by_group_and_name.items()
    }


def _listable_types(group: str, version: _Version) -> Iterator[ResourceType]:
    for resource in version.resources or ():
        if "list" in (resource.verbs or ()):
            yield ResourceType(
                group=group,
                version=version.version,
                name=resource.resource,
                kind=resource.response_kind.kind,
                namespaced=resource.scope == "Namespaced",
                verbs=frozenset(resource.verbs or ()),
                aliases=frozenset((resource.singular_resource, *(resource.short_names or ()))) - {""},
            )
