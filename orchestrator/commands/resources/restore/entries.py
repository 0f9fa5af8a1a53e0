"""Turn the selected objects of an export into the entries of a restore, and leave out those that would do harm.

For example, a finished Job would run again. An object is identified by its title, such as `deployments.apps shop/web`.
Its `restore_metadata` holds what the export keeps outside its manifest, such as its owner references.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from orchestrator import suggest
from orchestrator.commands.resources.restore.cluster import TargetCluster
from orchestrator.commands.resources.restore.dependencies import RestoreDependencies
from orchestrator.commands.resources.restore.notes import Notes
from orchestrator.commands.resources.restore.options import Existing, ResourceRestoreOptions
from orchestrator.commands.resources.restore.records import Entry, Owner
from orchestrator.commands.resources.restore.safety import CLAIMS, why_left_out
from orchestrator.commands.resources.restore.selection import is_named
from orchestrator.commands.resources.restore.source import (
    ExportScanner,
    SourceObject,
    cluster_scoped_title,
    namespace_of,
    title_of,
)
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.manifests import LAST_APPLIED


@dataclass(slots=True)
class EntryBuilder:
    """Builds an `Entry` for each object: its API path, its owners, and whether it exists already."""

    scanner: ExportScanner
    dependencies: RestoreDependencies
    options: ResourceRestoreOptions
    cluster: TargetCluster
    notes: Notes

    file_by_title: dict[str, str] = field(default_factory=dict)  # every object so far, to detect duplicates
    new_namespaces: set[str] = field(default_factory=set)
    converted: Counter[str] = field(default_factory=Counter)  # the number of objects for each "OLD → NEW" apiVersion

    def selected_entries(self) -> Iterator[Entry]:
        """Yield the selected objects. PVCs come last, because they may get any of the restored volumes."""
        claims: list[Entry] = []
        for source in self.scanner.selected_objects():
            namespace = namespace_of(source.resource, source.manifest)
            self._refuse_if_terminating(namespace)
            entry = self._register_entry(source)
            if why := self._why_harmful(source, entry):
                self.notes.leave_out(entry.title, why)
                continue
            if namespace and namespace not in self.cluster.namespaces:
                self.new_namespaces.add(namespace)
            self.dependencies.add(source.resource, source.manifest, entry)
            if source.resource.full_name == CLAIMS:
                claims.append(entry)
            else:
                yield entry
        yield from self.dependencies.assign_volumes(claims)

    def missing_namespaces(self) -> Iterator[Entry]:
        """Yield the Namespaces that are not selected, but needed. Exhaust `selected_entries` first: it finds them."""
        for name in sorted(self.new_namespaces):
            resource = self.cluster.kinds["", "Namespace"]
            if cluster_scoped_title(resource, name) not in self.file_by_title:
                bare = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
                manifest = self.scanner.namespace_manifests.get(name, bare)
                yield self._register_entry(SourceObject(resource, manifest, restore_metadata={}))

    def _refuse_if_terminating(self, namespace: str) -> None:
        live_metadata = self.cluster.namespaces.get(namespace, {})
        if "deletionTimestamp" in live_metadata:
            wait = suggest.kubectl("wait --for=delete", f"namespace/{namespace}", "--timeout=5m")
            raise Refused(
                f"namespace {namespace} is being deleted; nothing was changed",
                remedy=f"wait until it is gone: {wait}",
            )

    def _register_entry(self, source: SourceObject) -> Entry:
        """Build the entry of an object. Refuse a duplicate, and note a rejection if the object is being deleted."""
        resource, manifest = self._in_served_version(source.resource, source.manifest)
        metadata = manifest["metadata"]
        namespace = metadata.get("namespace", "")
        title = title_of(resource, manifest)
        self._refuse_duplicate(title, source.file)
        self.file_by_title[title] = source.file
        live_metadata = self.cluster.existing_metadata(resource, namespace).get(metadata["name"], {})
        if "deletionTimestamp" in live_metadata:
            self.notes.reject(title, "it is being deleted; wait until it is gone")
        if "lastApplied" in source.restore_metadata:
            manifest = _with_last_applied(manifest, source.restore_metadata["lastApplied"])
        owners = tuple(self._owner(owner, namespace) for owner in source.restore_metadata.get("ownerReferences", ()))
        return Entry(
            title=title,
            path=resource.path(namespace, metadata["name"]),
            manifest=manifest,
            uid=live_metadata.get("uid", ""),
            owners=owners,
            managers=tuple(source.restore_metadata.get("managedFields", ())),
        )

    def _in_served_version(
        self, resource: ResourceType, manifest: dict[str, Any]
    ) -> tuple[ResourceType, dict[str, Any]]:
        """Return the resource type and the manifest with a served API version, preferably the manifest's own."""
        version = manifest["apiVersion"].rpartition("/")[2]
        if version in resource.versions:
            return replace(resource, version=version), manifest
        if not resource.versions:  # the kind is not served at all
            return resource, manifest
        self.converted[f"{manifest['apiVersion']} → {resource.api_version}"] += 1
        return resource, {**manifest, "apiVersion": resource.api_version}

    def _refuse_duplicate(self, title: str, file: str) -> None:
        if title not in self.file_by_title:
            return
        remedy = "choose another name with --rename" if self.options.namespace_renames else "remove one of its files"
        files = " and ".join(map(self.scanner.export.name_of, (self.file_by_title[title], file)))
        raise BadUsage(f"{title} would be restored twice, from {files}", remedy=remedy)

    def _owner(self, owner: Mapping[str, Any], namespace: str) -> Owner:
        resource = self.cluster.find(owner["apiVersion"], owner["kind"])
        path = resource.path(namespace if resource.namespaced else "", owner["name"]) if resource else ""
        version = resource.api_version if resource else owner["apiVersion"]
        return Owner(version, owner["kind"], owner["name"], path, owner.get("controller", False))

    def _why_harmful(self, source: SourceObject, entry: Entry) -> str:
        """Return the harm that restoring an object would do, or "". Selecting it with --kind accepts the harm."""
        stays_unchanged = entry.existed and self.options.existing is Existing.SKIP
        if stays_unchanged or is_named(source.resource, self.options.selection.kinds):
            return ""
        return why_left_out(source.resource, entry.manifest, {**source.restore_metadata, "origin": source.origin})


def _with_last_applied(manifest: Mapping[str, Any], last_applied: str) -> dict[str, Any]:
    """Put back the annotation of `kubectl apply`, which the export keeps outside the manifest."""
    metadata = manifest["metadata"]
    annotations = {**(metadata.get("annotations") or {}), LAST_APPLIED: last_applied}
    return {**manifest, "metadata": {**metadata, "annotations": annotations}}
