"""Read the objects to restore from an export: select them, and bring them into a form that can be applied."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from orchestrator.commands.resources.restore.cluster import TargetCluster, may_define_kinds
from orchestrator.commands.resources.restore.notes import Notes
from orchestrator.commands.resources.restore.options import ResourceRestoreOptions
from orchestrator.commands.resources.restore.records import BEFORE_RUN, Records, Result
from orchestrator.commands.resources.restore.rename import rename
from orchestrator.commands.resources.restore.safety import Origin
from orchestrator.commands.resources.restore.selection import check_names, is_selected, opt_in_category
from orchestrator.errors import BadUsage
from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.manifests import is_recreated_by_kubernetes, prepare_for_apply
from orchestrator.maintenance.exports.layout import (
    ENCRYPTED_SECRET_SUFFIX,
    OMITTED_SECRET_SUFFIX,
    ObjectPath,
    parse_path,
)
from orchestrator.maintenance.exports.read_export import Export, ExportedObject


class SourceObject(NamedTuple):
    """An object of the export, in the form in which it can be applied."""

    resource: ResourceType
    manifest: dict[str, Any]
    restore_metadata: Mapping[str, Any]  # what the export recorded next to the manifest, such as `ownerReferences`
    origin: Origin | None = None  # None if it does not come from a cluster
    file: str = ""
    is_recreated_by_kubernetes: bool = False


@dataclass(slots=True)
class ExportScanner:
    """Reads an export twice: `scan_files` finds the kinds that it defines, and then `selected_objects` streams it."""

    export: Export
    options: ResourceRestoreOptions
    cluster: TargetCluster
    records: Records
    notes: Notes
    default_namespace: str  # where objects without a namespace go, as with kubectl

    # What the export contains, whether selected or not.
    export_namespaces: set[str] = field(default_factory=set)
    export_kinds: dict[str, ResourceType] = field(default_factory=dict)
    namespace_manifests: dict[str, dict[str, Any]] = field(default_factory=dict)  # by their names after --rename

    # What is skipped.
    recreated_count: int = 0  # the objects of a raw export that Kubernetes recreates
    secrets_without_values: list[str] = field(default_factory=list)
    opt_in_skipped: Counter[str] = field(default_factory=Counter)  # a category, such as kube-system -> objects

    def scan_files(self) -> None:
        """Find kinds that the restore adds to the cluster, and what the export lacks."""
        self._report_unread_kinds()
        for path, content in self.export.files():
            if may_define_kinds(content):
                self._register_defined_kinds(path, content)
            is_encrypted_or_omitted_secret = path.endswith((ENCRYPTED_SECRET_SUFFIX, OMITTED_SECRET_SUFFIX))
            if is_encrypted_or_omitted_secret and (ref := parse_path(path)):
                self._register_secret_file(path, ref)

    def _report_unread_kinds(self) -> None:
        if not self.export.index.get("complete", True):
            for name in self.export.index.get("unread") or ("the rest of the export",):
                self.notes.report_failure(name, "missing from the export")

    def _register_defined_kinds(self, path: str, content: bytes) -> None:
        for exported in self.export.objects_of(path, content):
            will_be_restored = self._is_restored(self.cluster.kind_of(exported.manifest), namespace="")
            with self._reporting_type_errors(exported):
                self.cluster.add_kinds(exported.manifest, self.export.index, will_be_restored=will_be_restored)

    def _register_secret_file(self, path: str, ref: ObjectPath) -> None:
        """Record an encrypted or omitted Secret by its file name, and report it if it cannot be restored."""
        resource = self.cluster.kinds["", "Secret"]
        self.export_namespaces.add(ref.namespace)
        self.export_kinds[resource.full_name] = resource
        if not self._is_restored(resource, ref.namespace):
            return
        if path.endswith(OMITTED_SECRET_SUFFIX):
            namespace = self.options.namespace_renames.get(ref.namespace, ref.namespace)
            self.secrets_without_values.append(f"{ref.namespace}/{ref.name}")
            if ref.name not in self.cluster.existing_metadata(resource, namespace):
                self.notes.report_failure(f"secrets {namespace}/{ref.name}", "exported without its values")
        elif not self.options.decrypt:
            raise BadUsage(f"{path} is encrypted", remedy="add --identity FILE, or skip Secrets with --exclude secrets")

    def _is_restored(self, resource: ResourceType, namespace: str) -> bool:
        """Return whether such objects are selected, and not in a category that needs an opt-in, like kube-system."""
        selection = self.options.selection
        return is_selected(selection, resource, namespace) and not opt_in_category(selection, resource, namespace)

    def selected_objects(self) -> Iterator[SourceObject]:
        """Yield each selected object, with the new names of namespaces. Record what the export contains."""
        selection = self.options.selection
        for exported in self.export.objects(self.options.decrypt):
            source = self._normalize(exported)
            resource, manifest = source.resource, source.manifest
            namespace = namespace_of(resource, manifest)
            with self._reporting_type_errors(exported):
                self._record_contents(resource, namespace, manifest)
            if not is_selected(selection, resource, namespace):
                continue
            if source.is_recreated_by_kubernetes:
                self.recreated_count += 1
                continue
            if category := opt_in_category(selection, resource, namespace):
                self.opt_in_skipped[category] += 1
                self.records.report(Result(BEFORE_RUN, title_of(resource, manifest), "left out", f"part of {category}"))
                continue
            with self._reporting_type_errors(exported):
                renamed = rename(manifest, self.options.namespace_renames)
            is_copy = source.origin and namespace in self.options.namespace_renames
            yield source._replace(manifest=renamed, origin=Origin.OTHER_CLUSTER if is_copy else source.origin)

    def check_flags(self) -> None:
        """Refuse unknown namespaces and kinds in the flags. Call this after all objects have been read."""
        check_names(
            self.options.selection,
            renamed=self.options.namespace_renames,
            namespaces=self.export_namespaces,
            kinds=tuple(self.export_kinds.values()),
            served=tuple(self.cluster.kinds.values()),
        )

    def _normalize(self, exported: ExportedObject) -> SourceObject:
        """Drop the fields that the server sets."""
        with self._reporting_type_errors(exported):
            is_raw = "uid" in exported.manifest["metadata"]  # from `export --raw`, or `kubectl get -o yaml`
            is_recreated = is_raw and is_recreated_by_kubernetes(exported.manifest)  # other exports omit these
            cleaned = prepare_for_apply(exported.manifest)
            origin = self._origin(exported.manifest)
        restore_metadata = {**cleaned.restore_metadata, **exported.restore_metadata}
        resource = self.cluster.kind_of(cleaned.manifest)
        manifest = self._with_default_namespace(resource, cleaned.manifest)
        return SourceObject(resource, manifest, restore_metadata, origin, exported.path, is_recreated)

    def _with_default_namespace(self, resource: ResourceType, manifest: Mapping[str, Any]) -> dict[str, Any]:
        """Return a manifest that has a namespace if, and only if, its kind is namespaced."""
        metadata = dict(manifest["metadata"])
        stated_namespace = metadata.pop("namespace", "")
        if resource.namespaced:
            metadata = {"namespace": stated_namespace or self.default_namespace, **metadata}
        return {**manifest, "metadata": metadata}

    def _record_contents(self, resource: ResourceType, namespace: str, manifest: Mapping[str, Any]) -> None:
        """Note that the export contains this object, whether it is selected or not."""
        if namespace:
            self.export_namespaces.add(namespace)
        self.export_kinds[resource.full_name] = resource
        if resource.full_name == "namespaces":  # selected objects in it may need its manifest
            new_name = self.options.namespace_renames.get(namespace, namespace)
            self.namespace_manifests[new_name] = rename(manifest, self.options.namespace_renames)

    def _origin(self, manifest: Mapping[str, Any]) -> Origin | None:
        """Return the cluster that an object comes from; None if it is handwritten."""
        source_cluster = self.export.index.get("cluster")
        target_cluster = self.cluster.identity
        is_handwritten = not self.export.index and "uid" not in manifest["metadata"]
        if is_handwritten:
            return None
        return Origin.SAME_CLUSTER if source_cluster and source_cluster == target_cluster else Origin.OTHER_CLUSTER

    @contextmanager
    def _reporting_type_errors(self, exported: ExportedObject) -> Iterator[None]:
        """Report the file of an object whose fields have the wrong type, such as a string instead of a map."""
        try:
            yield
        except (AttributeError, KeyError, TypeError) as err:
            raise BadUsage(
                f"{self.export.name_of(exported.path)}: a field of this {exported.manifest['kind']} has the wrong type",
                remedy="fix or remove the file",
            ) from err


def namespace_of(resource: ResourceType, manifest: Mapping[str, Any]) -> str:
    """Return the namespace that an object belongs to. A Namespace belongs to itself."""
    metadata = manifest["metadata"]
    return str(metadata["name"] if resource.full_name == "namespaces" else metadata.get("namespace", ""))


def title_of(resource: ResourceType, manifest: Mapping[str, Any]) -> str:
    """Return the kind and name of an object, such as `deployments.apps shop/web`."""
    metadata = manifest["metadata"]
    namespace = metadata.get("namespace", "")
    name = f"{namespace}/{metadata['name']}" if namespace else metadata["name"]
    return f"{resource.full_name} {name}"


def cluster_scoped_title(resource: ResourceType, name: str) -> str:
    """Return the title of a cluster-scoped object, such as `namespaces shop`."""
    return title_of(resource, {"metadata": {"name": name}})
