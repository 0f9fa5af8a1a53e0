"""Turn the selected objects of an export into the entries of a restore, and leave out those that would do harm.

For example, a finished Job would run again. An object is identified by its title, such as `deployments.apps shop/web`.
Its `restore_metadata` holds what the export keeps outside its manifest, such as its owner references.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from msgspec import structs

from orchestrator.commands.resources.restore.cluster import TargetCluster
from orchestrator.commands.resources.restore.dependencies import RestoreDependencies
from orchestrator.commands.resources.restore.notes import Notes
from orchestrator.commands.resources.restore.options import Existing, ResourceRestoreOptions
from orchestrator.commands.resources.restore.owners import Ownership
from orchestrator.commands.resources.restore.records import Entry, Owner, Records
from orchestrator.commands.resources.restore.safety import CLAIMS, WITHOUT_OWNER, needs_owner, why_left_out
from orchestrator.commands.resources.restore.selection import is_named
from orchestrator.commands.resources.restore.source import (
    ExportScanner,
    SourceObject,
    cluster_scoped_title,
    namespace_of,
    title_of,
)
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.beta_apis import convert_budget
from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.json_maps import copy_json
from orchestrator.kube.manifests import LAST_APPLIED, is_recreated_by_kubernetes
from orchestrator.messages import suggest

#: The file in which objects with owners wait until the whole export has been read. They may not fit in memory.
_OWNED = "owned"


@dataclass(slots=True)
class EntryBuilder:
    """Builds an `Entry` for each object: its API path, its owners, and whether it exists already."""

    scanner: ExportScanner
    dependencies: RestoreDependencies
    options: ResourceRestoreOptions
    cluster: TargetCluster
    notes: Notes
    records: Records

    file_by_title: dict[str, str] = field(default_factory=dict)  # every object so far, to detect duplicates
    terminating_count: int = 0  # objects that exist, but are being deleted
    new_namespaces: set[str] = field(default_factory=set)
    converted: Counter[str] = field(default_factory=Counter)  # the number of objects for each "OLD → NEW" apiVersion

    def selected_entries(self) -> Iterator[Entry]:
        """Yield the selected objects. PVCs come last, because they may get any of the restored volumes."""
        ownership = Ownership(self.cluster, self.notes, self.file_by_title)
        claims: list[Entry] = []
        for entry in self._wanted_entries(ownership):
            resource = self.cluster.kind_of(entry.manifest)
            namespace = namespace_of(resource, entry.manifest)
            if namespace and namespace not in self.cluster.namespaces:
                self.new_namespaces.add(namespace)
            self.dependencies.add(resource, entry.manifest, entry)
            if resource.full_name == CLAIMS:
                claims.append(entry)
            else:
                yield ownership.without_skipped_owners(entry)
        if claims:
            are_named = self._is_named(self.cluster.kind_of(claims[0].manifest))
            yield from map(
                ownership.without_skipped_owners, self.dependencies.assign_volumes(claims, are_named=are_named)
            )

    def _wanted_entries(self, ownership: Ownership) -> Iterator[Entry]:
        """Yield the objects that are not skipped. Those with owners come last, when it is known which owners are."""
        for source in self.scanner.selected_objects():
            entry = self._register_entry(source)
            facts = {**source.restore_metadata, "origin": source.origin, "exists": entry.existed}
            if self._is_left_out(source.resource, entry, facts) or self._is_being_deleted(source.resource, entry):
                continue
            if entry.existed:
                yield self._with_default_replaced(source, entry)
            elif entry.owners:
                if needs_owner(source.resource, facts) and not self._is_named(source.resource):
                    ownership.require_owner(entry)
                self.records.add(_OWNED, entry)
            else:
                yield entry
        for entry in self.records.entries(_OWNED):
            if ownership.is_orphan(entry.title):
                self.notes.leave_out(entry.title, WITHOUT_OWNER)
            else:
                yield entry
        self.records.discard(_OWNED)

    def missing_namespaces(self) -> Iterator[Entry]:
        """Yield the Namespaces that are not selected, but needed. Exhaust `selected_entries` first: it finds them."""
        for name in sorted(self.new_namespaces):
            resource = self.cluster.kinds["", "Namespace"]
            if cluster_scoped_title(resource, name) not in self.file_by_title:
                bare = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
                manifest = self.scanner.namespace_manifests.get(name, bare)
                yield self._register_entry(SourceObject(resource, manifest, restore_metadata={}))

    def _is_being_deleted(self, resource: ResourceType, entry: Entry) -> bool:
        """Whether the object or its namespace is being deleted, so that it cannot be restored yet. Report it if so."""
        namespace = namespace_of(resource, entry.manifest)
        if "deletionTimestamp" in self.cluster.namespaces.get(namespace, {}):
            if not self.options.skip_rejected:
                wait = suggest.kubectl("wait --for=delete", f"namespace/{namespace}", "--timeout=5m")
                raise Refused(
                    f"namespace {namespace} is being deleted; nothing was changed",
                    remedy=f"wait until it is gone: {wait}",
                    with_flags=("--skip-rejected",),
                )
            self.notes.reject(entry.title, f"namespace {namespace} is being deleted; wait until it is gone")
            return True
        metadata = entry.manifest["metadata"]
        live_objects = self.cluster.existing_metadata(resource, metadata.get("namespace", ""))
        if "deletionTimestamp" not in live_objects.get(metadata["name"], {}):
            return False
        if self.options.existing is Existing.SKIP:  # nothing would be sent, so nothing is rejected
            self.terminating_count += 1
            self.notes.add("objects that are being deleted (restore them when they are gone)", entry.title)
            self.notes.report_failure(entry.title, "it is being deleted; restore it when it is gone")
        else:
            self.notes.reject(entry.title, "it is being deleted; wait until it is gone")
        return True

    def _with_default_replaced(self, source: SourceObject, entry: Entry) -> Entry:
        """Handle a changed object that only exists because Kubernetes has created it again, without the changes."""
        metadata = entry.manifest["metadata"]
        is_reset = self.cluster.is_default(source.resource, metadata.get("namespace", ""), metadata["name"])
        if not is_reset or self.options.existing is not Existing.SKIP:
            return entry
        if source.resource.full_name == "serviceaccounts" and not is_recreated_by_kubernetes(entry.manifest):
            self.notes.add("default ServiceAccounts that get their settings back", entry.title)
            return structs.replace(entry, replaces_default=True)
        if source.origin:  # such as a default ClusterRole, whose rules depend on the version of Kubernetes
            self.notes.add("changed objects that keep Kubernetes' defaults (see --existing update)", entry.title)
        return entry

    def _register_entry(self, source: SourceObject) -> Entry:
        """Build the entry of an object. Refuse a duplicate."""
        resource, manifest = self._in_served_version(source.resource, source.manifest)
        metadata = manifest["metadata"]
        namespace = metadata.get("namespace", "")
        title = title_of(resource, manifest)
        self._refuse_duplicate(title, source.file)
        self.file_by_title[title] = source.file
        live_metadata = self.cluster.existing_metadata(resource, namespace).get(metadata["name"], {})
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
        converted = copy_json({**manifest, "apiVersion": resource.api_version})
        if (manifest["apiVersion"], resource.kind) == ("policy/v1beta1", "PodDisruptionBudget"):
            convert_budget(converted)
        return resource, converted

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

    def _is_named(self, resource: ResourceType) -> bool:
        return is_named(resource, self.options.selection.kinds)

    def _is_left_out(self, resource: ResourceType, entry: Entry, facts: Mapping[str, Any]) -> bool:
        """Whether restoring an object would do harm. Report it if so. Selecting it with --kind accepts the harm."""
        stays_unchanged = entry.existed and self.options.existing is Existing.SKIP
        harm = "" if stays_unchanged else why_left_out(resource, entry.manifest, facts)
        if not harm:
            return False
        if self._is_named(resource):
            self.notes.add(f"--kind selects objects {harm}", entry.title)
            return False
        self.notes.leave_out(entry.title, harm)
        return True


def _with_last_applied(manifest: Mapping[str, Any], last_applied: str) -> dict[str, Any]:
    """Put back the annotation of `kubectl apply`, which the export keeps outside the manifest."""
    metadata = manifest["metadata"]
    annotations = {**(metadata.get("annotations") or {}), LAST_APPLIED: last_applied}
    return {**manifest, "metadata": {**metadata, "annotations": annotations}}
