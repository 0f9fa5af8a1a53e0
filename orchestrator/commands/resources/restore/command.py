"""Find the objects to restore from an export, validate each of them, and plan the run.

The objects are streamed: each selected one becomes an `Entry`, is validated by the API server, and is copied to local
files (`Records`), from which the run applies it.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from enum import StrEnum
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import structs

from orchestrator import suggest
from orchestrator.cluster.connection import Connection
from orchestrator.commands.resources.restore import plan as planner
from orchestrator.commands.resources.restore.check import Validation, validate
from orchestrator.commands.resources.restore.cluster import TargetCluster, may_define_kinds
from orchestrator.commands.resources.restore.needs import (
    ClaimOutcome,
    ClassReference,
    Storage,
    choose_volume,
    needed_classes,
    why_unbound,
)
from orchestrator.commands.resources.restore.notes import Notes
from orchestrator.commands.resources.restore.order import wave_of
from orchestrator.commands.resources.restore.records import BEFORE_RUN, Entry, Owner, Records, Result
from orchestrator.commands.resources.restore.rename import rename, without_cluster_ip, without_health_check_port
from orchestrator.commands.resources.restore.safety import (
    CLAIMS,
    RECREATED_BY_OWNER,
    Origin,
    why_left_out,
    why_not_recreated,
)
from orchestrator.commands.resources.restore.selection import (
    RestoreSelection,
    check_names,
    is_named,
    is_selected,
    opt_in_category,
)
from orchestrator.commands.resources.restore.steps import FinishRestore
from orchestrator.commands.resources.restore.throttle import Throttle
from orchestrator.engine.plan import Plan
from orchestrator.engine.runs import plan_name, plans_with_durations
from orchestrator.errors import ApiForbidden, BadUsage, Refused
from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.manifests import LAST_APPLIED, is_recreated_by_kubernetes, prepare_for_apply
from orchestrator.kube.objects import ApiObjects
from orchestrator.maintenance.exports.layout import (
    ENCRYPTED_SECRET_SUFFIX,
    OMITTED_SECRET_SUFFIX,
    ObjectPath,
    parse_path,
)
from orchestrator.maintenance.exports.read_export import Export, ExportedObject, read_export
from orchestrator.output.text import count
from orchestrator.text import names

#: Matches the API server's error for a cluster IP that is taken or out of range.
_CLUSTER_IP_ERROR = re.compile(r"spec\.clusterIPs?\b")
#: The same for a health check node port, which also cannot be changed in an existing Service.
_HEALTH_CHECK_PORT_ERROR = re.compile(r"spec\.healthCheckNodePort|HealthCheck NodePort")
_VOLUMES = "persistentvolumes"
_STORAGE_CLASSES = "storageclasses.storage.k8s.io"
_SELECT_HINT = "select them with --namespace or --kind, or use --all"
_BATCH = 64
_DAY_S = 86400.0
_NAMESPACE = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")


class Existing(StrEnum):
    """What to do with objects that exist."""

    SKIP = "skip"
    UPDATE = "update"
    RECREATE = "recreate"


@dataclass(frozen=True, slots=True)
class ResourceRestoreOptions:
    """What to restore, and how."""

    source: Path
    selection: RestoreSelection = field(default_factory=RestoreSelection)
    namespace_renames: Mapping[str, str] = field(default_factory=dict)  # --rename: old namespace -> new namespace
    existing: Existing = Existing.SKIP
    decrypt: Callable[[bytes], bytes] | None = None  # for encrypted Secrets


@dataclass(frozen=True, slots=True)
class Prepared:
    """A restore that can start, and the notes to show first."""

    plan: Plan
    records: Records
    notes: tuple[str, ...]
    results: tuple[Result, ...]  # of the objects that the run does not touch


def prepare(app: Connection, options: ResourceRestoreOptions) -> Prepared:
    """Check every object, and plan the restore. Nothing is changed in the cluster."""
    for old, new in options.namespace_renames.items():
        if not _NAMESPACE.fullmatch(new):
            raise BadUsage(f"--rename={old}={new}: invalid namespace name", remedy="use only a-z, 0-9 and -")
    api = ApiObjects(app.session, app.clock, app.sink, retry_timeout_s=app.settings.retry_timeout_s)
    name = plan_name(planner.KIND, app.clock.wall())
    records = Records(app.reader, name)
    records.create()
    records.delete_leftovers(_plans_of_runs(), before=app.clock.wall() - _DAY_S)
    try:
        export = read_export(options.source)
        selected = options.selection.namespaces
        namespace = selected[0] if len(selected) == 1 else app.session.choice.namespace
        preparation = _Preparation(
            api=api,
            options=options,
            records=records,
            export=export,
            cluster=TargetCluster(api),
            notes=Notes(records),
            default_namespace=namespace or "default",
        )
        return preparation.run(name)
    except BaseException:
        records.clear()
        raise


def _plans_of_runs() -> set[str]:
    """Return the plan names of the restores that have a journal on this machine."""
    plans = [plan for plan, _step_durations in plans_with_durations(planner.KIND)]
    return {step.params.plan for plan in plans for step in plan.steps_of(FinishRestore.Params)}


class _SourceObject(NamedTuple):
    """An object of the export, in the form in which it can be applied."""

    resource: ResourceType
    manifest: dict[str, Any]
    facts: dict[str, Any]  # what the export recorded next to the manifest, such as its owners
    file: str


@dataclass(slots=True)
class _Preparation:
    """The state of one pass over an export."""

    api: ApiObjects
    options: ResourceRestoreOptions
    records: Records
    export: Export
    cluster: TargetCluster
    notes: Notes
    default_namespace: str  # where objects without a namespace go, as with kubectl

    # What the export contains, whether selected or not.
    export_namespaces: set[str] = field(default_factory=set)
    export_kinds: dict[str, ResourceType] = field(default_factory=dict)
    namespace_manifests: dict[str, dict[str, Any]] = field(default_factory=dict)  # by their names after --rename

    # What will be restored.
    file_by_title: dict[str, str] = field(default_factory=dict)
    objects_per_wave: Counter[str] = field(default_factory=Counter)
    new_namespaces: set[str] = field(default_factory=set)
    volumes: dict[str, Mapping[str, Any]] = field(default_factory=dict)  # by name
    storage_classes: dict[str, Mapping[str, Any]] = field(default_factory=dict)  # by name
    class_users: dict[ClassReference, str] = field(default_factory=dict)  # class -> an object that needs it

    # What the user is told.
    secrets_without_values: list[str] = field(default_factory=list)
    opt_in_skipped: Counter[str] = field(default_factory=Counter)  # a category, such as kube-system -> objects
    converted: Counter[str] = field(default_factory=Counter)  # a change of API versions -> objects
    unchanged_count: int = 0  # objects that exist, and are not touched
    unvalidated_count: int = 0
    refusals: list[str] = field(default_factory=list)

    def run(self, name: str) -> Prepared:
        options = self.options
        self._scan_files()
        # These generators fill the fields above, which are only complete once `_validate_all` has consumed them.
        selected_objects = self._select_objects()
        entries = self._collect_entries(selected_objects)
        entries_to_apply = self._skip_existing(entries)
        self._validate_all(entries_to_apply)

        if self.refusals:
            number = count(len(self.refusals), "object")
            recreate = ", or replace them with --existing recreate" if options.existing is Existing.UPDATE else ""
            raise Refused(
                "\n".join([f"the API server would reject {number}; nothing was changed", *self.refusals]),
                remedy=f"fix the files, or skip objects with --exclude KIND{recreate}",
            )
        if not self.objects_per_wave and not self.unchanged_count:
            raise self._nothing_to_restore_error()
        title = f"restore {count(self.objects_per_wave.total(), 'object')} from {self.export.title}"
        plan = planner.restore(
            self.objects_per_wave,
            existing=options.existing,
            name=name,
            title=title,
            created=sorted(self.new_namespaces),
        )
        return Prepared(plan, self.records, tuple(self._note_lines()), self.records.results())

    def _validate_all(self, entries: Iterator[Entry]) -> None:
        """Validate the objects in batches, and store a copy of each for the run."""
        throttle = Throttle()
        while batch := list(islice(entries, _BATCH)):
            for outcome in throttle.attempt_all(batch, self._validate):
                if outcome.error:
                    raise outcome.error
                if outcome.value is not None:
                    self._add_to_wave(outcome.item, outcome.value)

    def _add_to_wave(self, entry: Entry, validation: Validation) -> None:
        resource = self.cluster.kind_of(entry.manifest)
        if resource.full_name == "services":
            entry, validation = self._drop_rejected_allocations(entry, validation)
        if validation.problem:
            self.refusals.append(f"  {entry.title}: {validation.problem}")
        if not validation.is_conclusive:
            self.unvalidated_count += 1
        wave = wave_of(resource.group, resource.kind, entry.manifest["metadata"].get("annotations"))
        self.records.add(wave, entry)
        self.objects_per_wave[wave] += 1

    def _drop_rejected_allocations(self, entry: Entry, validation: Validation) -> tuple[Entry, Validation]:
        """Drop a Service's cluster IP or health check port if the API server rejected it, and validate again."""
        for refusal, drop_field, change in (
            (_CLUSTER_IP_ERROR, without_cluster_ip, "a new cluster IP"),
            (_HEALTH_CHECK_PORT_ERROR, without_health_check_port, "another health check node port"),
        ):
            if validation.problem and refusal.search(validation.problem):
                entry = structs.replace(entry, manifest=drop_field(entry.manifest))
                self.notes.add(f"Services that get {change}, because theirs is unavailable", entry.title)
                validation = self._validate(entry)
        return entry, validation

    def _note_lines(self) -> Iterator[str]:
        if not self.export.index.get("complete", True):
            lacks = (
                ", ".join(self.export.index.get("unread", ())) or "everything after the point where it was interrupted"
            )
            yield f"the export is incomplete: it lacks {lacks}"
        for category, number in self.opt_in_skipped.items():
            yield f"skipping {category} ({count(number, 'object')}); {_SELECT_HINT}"
        yield from self.export.notes()
        yield from self.notes.lines()
        if self.unchanged_count:
            yield f"skipping {count(self.unchanged_count, 'object')} already in the cluster (see --existing)"
        if self.secrets_without_values:
            lacking = count(len(self.secrets_without_values), "Secret")
            yield f"skipping {lacking} exported without values: {names(self.secrets_without_values)}"
        for versions, number in self.converted.items():
            yield f"converting {count(number, 'object')}: {versions}"
        if self.unvalidated_count:
            yield f"{count(self.unvalidated_count, 'object')} could not be validated in advance"
        if self.options.namespace_renames:
            yield "in renamed namespaces, Services get new IPs and node ports, and PVCs get new volumes"

    def _nothing_to_restore_error(self) -> BadUsage:
        text = f"{self.export.title} has nothing to restore"
        if self.notes.harmful:
            return BadUsage(f"{text} except objects {next(iter(self.notes.harmful))}", remedy="select them with --kind")
        if self.opt_in_skipped:
            category = ", ".join(self.opt_in_skipped)
            return BadUsage(f"{text} except {category}", remedy=_SELECT_HINT)
        if self.secrets_without_values:
            return BadUsage(
                f"{text} except Secrets without values",
                remedy="export them with --secrets encrypted or --secrets plain",
            )
        return BadUsage(text, remedy="check the source and the selection")

    # ---- what the export has -----------------------------------------------------------------------------------------

    def _scan_files(self) -> None:
        """Find kinds that the restore adds to the cluster, and what the export lacks."""
        if not self.export.index.get("complete", True):
            for name in self.export.index.get("unread") or ("the rest of the export",):
                self.notes.report_failure(name, "missing from the export")
        for path, content in self.export.files():
            if may_define_kinds(content):
                for exported in self.export.objects_of(path, content):
                    restored = self._is_restored(self.cluster.kind_of(exported.manifest), namespace="")
                    with self._reporting_type_errors(exported):
                        self.cluster.add_kinds(exported.manifest, self.export.index, restored=restored)
            is_encrypted_or_omitted_secret = path.endswith((ENCRYPTED_SECRET_SUFFIX, OMITTED_SECRET_SUFFIX))
            if is_encrypted_or_omitted_secret and (ref := parse_path(path)):
                self._register_secret_file(path, ref)

    def _register_secret_file(self, path: str, ref: ObjectPath) -> None:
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
        selection = self.options.selection
        return is_selected(selection, resource, namespace) and not opt_in_category(selection, resource, namespace)

    def _select_objects(self) -> Iterator[_SourceObject]:
        """Yield each selected object, with the new names of namespaces. Record what the export contains."""
        selection = self.options.selection
        for exported in self.export.objects(self.options.decrypt):
            source = self._normalize(exported)
            if source is None:
                continue
            resource, manifest = source.resource, source.manifest
            namespace = _namespace_of(resource, manifest)
            with self._reporting_type_errors(exported):
                self._record_contents(resource, namespace, manifest)
            if not is_selected(selection, resource, namespace):
                continue
            if category := opt_in_category(selection, resource, namespace):
                self.opt_in_skipped[category] += 1
                self.records.report(Result(BEFORE_RUN, _title(resource, manifest), "left out", f"part of {category}"))
                continue
            with self._reporting_type_errors(exported):
                renamed = rename(manifest, self.options.namespace_renames)
            yield source._replace(manifest=renamed)

    def _normalize(self, exported: ExportedObject) -> _SourceObject | None:
        """Drop the fields that the server sets. Return None for an object that Kubernetes recreates."""
        with self._reporting_type_errors(exported):
            is_raw = "uid" in exported.manifest["metadata"]
            if is_raw and is_recreated_by_kubernetes(exported.manifest):  # a normal export has left these out already
                return None
            cleaned = prepare_for_apply(exported.manifest)
            origin = self._origin(exported.manifest)
        facts = {**cleaned.restore_metadata, **exported.restore_metadata, "origin": origin}
        resource = self.cluster.kind_of(cleaned.manifest)
        return _SourceObject(resource, self._with_default_namespace(resource, cleaned.manifest), facts, exported.path)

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

    # ---- entries -----------------------------------------------------------------------------------------------------

    def _collect_entries(self, selected_objects: Iterator[_SourceObject]) -> Iterator[Entry]:
        """Yield what to restore. PVCs and missing namespaces come last, because they depend on all other objects."""
        claims: list[Entry] = []
        for resource, manifest, facts, file in selected_objects:
            namespace = _namespace_of(resource, manifest)
            self._refuse_if_terminating(namespace)
            entry = self._register_entry(resource, manifest, facts, file)
            if why := self._why_harmful(resource, entry, facts):
                self.notes.leave_out(entry.title, why)
                continue
            if namespace and namespace not in self.cluster.namespaces:
                self.new_namespaces.add(namespace)
            self._remember_storage(resource, manifest)
            if not entry.existed:
                self.class_users |= dict.fromkeys(needed_classes(manifest), entry.title)
            if resource.full_name == CLAIMS:
                claims.append(entry)
            else:
                yield entry
        yield from self._assign_volumes(claims)
        self._check_after_scan()
        yield from self._register_missing_namespaces()

    def _check_after_scan(self) -> None:
        """Look for missing classes, and for unknown names in the flags. Both need the whole export to be read first."""
        self._report_missing_classes()
        check_names(
            self.options.selection,
            renamed=self.options.namespace_renames,
            namespaces=self.export_namespaces,
            kinds=tuple(self.export_kinds.values()),
            served=tuple(self.cluster.kinds.values()),
        )

    def _refuse_if_terminating(self, namespace: str) -> None:
        if "deletionTimestamp" in self.cluster.namespaces.get(namespace, ()):
            wait = suggest.kubectl("wait --for=delete", f"namespace/{namespace}", "--timeout=5m")
            raise Refused(
                f"namespace {namespace} is being deleted; nothing was changed",
                remedy=f"wait until it is gone: {wait}",
            )

    def _remember_storage(self, resource: ResourceType, manifest: Mapping[str, Any]) -> None:
        if resource.full_name == _VOLUMES:
            self.volumes[manifest["metadata"]["name"]] = manifest
        elif resource.full_name == _STORAGE_CLASSES:
            self.storage_classes[manifest["metadata"]["name"]] = manifest

    def _register_missing_namespaces(self) -> Iterator[Entry]:
        """Yield the Namespaces that are not selected, but that restored objects need."""
        for name in sorted(self.new_namespaces):
            is_registered = f"namespaces {name}" in self.file_by_title
            if not is_registered:
                bare = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
                manifest = self.namespace_manifests.get(name, bare)
                yield self._register_entry(self.cluster.kinds["", "Namespace"], manifest, facts={}, file="")

    def _register_entry(
        self, resource: ResourceType, manifest: dict[str, Any], facts: Mapping[str, Any], file: str
    ) -> Entry:
        """Build the entry of an object, in an API version that the cluster serves. Refuse duplicates."""
        resource, manifest = self._in_served_version(resource, manifest)
        metadata = manifest["metadata"]
        namespace = metadata.get("namespace", "")
        title = _title(resource, manifest)
        self._refuse_duplicate(title, file)
        self.file_by_title[title] = file
        live_metadata = self.cluster.existing_metadata(resource, namespace).get(metadata["name"], {})
        if "deletionTimestamp" in live_metadata:
            self.refusals.append(f"  {title}: it is being deleted; wait until it is gone")
        if "lastApplied" in facts:
            manifest = _with_last_applied(manifest, facts["lastApplied"])
        owners = tuple(self._owner(owner, namespace) for owner in facts.get("ownerReferences", ()))
        return Entry(
            title=title,
            path=resource.path(namespace, metadata["name"]),
            manifest=manifest,
            uid=live_metadata.get("uid", ""),
            owners=owners,
            managers=tuple(facts.get("managedFields", ())),
        )

    def _in_served_version(
        self, resource: ResourceType, manifest: dict[str, Any]
    ) -> tuple[ResourceType, dict[str, Any]]:
        """Make both use the manifest's API version if the cluster serves it, and otherwise the cluster's."""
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
        files = " and ".join(map(self.export.name_of, (self.file_by_title[title], file)))
        raise BadUsage(f"{title} would be restored twice, from {files}", remedy=remedy)

    def _owner(self, owner: Mapping[str, Any], namespace: str) -> Owner:
        resource = self.cluster.find(owner["apiVersion"], owner["kind"])
        path = resource.path(namespace if resource.namespaced else "", owner["name"]) if resource else ""
        version = resource.api_version if resource else owner["apiVersion"]
        return Owner(version, owner["kind"], owner["name"], path, owner.get("controller", False))

    def _skip_existing(self, entries: Iterator[Entry]) -> Iterator[Entry]:
        """Report the existing objects that must stay unchanged, and yield all other entries."""
        action = self.options.existing
        for entry in entries:
            if not entry.existed:
                yield entry
            elif action is Existing.SKIP:
                self._report_unchanged(entry)
            elif action is Existing.RECREATE and (why := self._why_not_recreated(entry)):
                self.notes.add(f"not recreated, because {why} (see --existing update)", entry.title)
                self._report_unchanged(entry)
            else:
                yield entry

    def _report_unchanged(self, entry: Entry) -> None:
        self.records.report(Result(BEFORE_RUN, entry.title, "existing"))
        self.unchanged_count += 1

    def _why_not_recreated(self, entry: Entry) -> str:
        resource = self.cluster.kind_of(entry.manifest)
        metadata = entry.manifest["metadata"]
        namespace = metadata.get("namespace", "")
        live_metadata = self.cluster.existing_metadata(resource, namespace)[metadata["name"]]
        return why_not_recreated(resource, live_metadata, lambda: self.cluster.dependents(namespace))

    def _why_harmful(self, resource: ResourceType, entry: Entry, facts: Mapping[str, Any]) -> str:
        """Return the harm that restoring an object would do, or "". Selecting it with --kind accepts the harm."""
        stays_unchanged = entry.existed and self.options.existing is Existing.SKIP
        if stays_unchanged or is_named(resource, self.options.selection.kinds):
            return ""
        return why_left_out(resource, entry.manifest, facts)

    # ---- what objects need -------------------------------------------------------------------------------------------

    def _assign_volumes(self, claims: list[Entry]) -> Iterator[Entry]:
        """Yield the PVCs; new ones with the volume that they will get."""
        if not claims:
            return
        try:
            volumes = {**self.cluster.full_objects("", "PersistentVolume"), **self.volumes}
            classes = {**self.cluster.full_objects("storage.k8s.io", "StorageClass"), **self.storage_classes}
            storage = Storage(volumes, classes)
        except ApiForbidden:  # a user of a single namespace
            storage = None
        for entry in claims:
            if entry.existed:
                if why := why_unbound(self.api.get_or_none(entry.path) or {}, storage):
                    self.notes.add("existing PVCs without a volume", f"{entry.title} ({why})")
                    self.notes.report_failure(entry.title, f"the PVC has no volume: {why}")
                yield entry
                continue
            outcome = choose_volume(entry.manifest, storage)
            if not outcome.volume and any(owner.controller for owner in entry.owners):
                self.notes.leave_out(entry.title, RECREATED_BY_OWNER)
            else:
                yield self._assign_volume(entry, outcome)

    def _assign_volume(self, claim: Entry, outcome: ClaimOutcome) -> Entry:
        """Return a new PVC with its old volume or without any, and add a note about it."""
        manifest = claim.manifest
        if outcome.volume:
            self.notes.add("PVCs that get their volume and data back", f"{claim.title} ({outcome.volume})")
        else:
            spec = {key: value for key, value in (manifest.get("spec") or {}).items() if key != "volumeName"}
            manifest = {**manifest, "spec": spec}
        if outcome.why_pending:
            self.notes.add("PVCs that get no volume and stay Pending", f"{claim.title} ({outcome.why_pending})")
        elif outcome.why_lost:
            self.notes.add("PVCs that get a new, empty volume", f"{claim.title} ({outcome.why_lost})")
        volume = f"/api/v1/persistentvolumes/{outcome.volume}" if outcome.volume else ""
        return structs.replace(
            claim,
            manifest=manifest,
            volume_path=volume,
            deleted_claim_uid=outcome.claim_ref_uid,
            why_pending=outcome.why_pending,
        )

    def _report_missing_classes(self) -> None:
        """Report classes that pods need, and that neither the cluster nor the restore has."""
        for (group, kind, name), needed_by in self.class_users.items():
            resource = self.cluster.kinds.get((group, kind))
            if resource is None:
                continue
            title = f"{resource.full_name} {name}"
            is_restored = title in self.file_by_title
            if is_restored or self._may_exist(resource, name):
                continue
            self.notes.add(
                "classes missing from the cluster (restore them first with --kind)", f"{title} for {needed_by}"
            )
            self.notes.report_failure(title, f"{needed_by} needs it, but the cluster does not have it")

    def _may_exist(self, resource: ResourceType, name: str) -> bool:
        """Return whether a cluster-scoped object exists, or this user is not allowed to find out."""
        try:
            return name in self.cluster.existing_metadata(resource, namespace="")
        except ApiForbidden:
            return True

    def _validate(self, entry: Entry) -> Validation:
        return validate(self.api, self.cluster, entry, self.options.existing)


def _with_last_applied(manifest: Mapping[str, Any], last_applied: str) -> dict[str, Any]:
    """Put back the annotation of `kubectl apply`, which the export keeps outside the manifest."""
    metadata = manifest["metadata"]
    annotations = {**(metadata.get("annotations") or {}), LAST_APPLIED: last_applied}
    return {**manifest, "metadata": {**metadata, "annotations": annotations}}


def _namespace_of(resource: ResourceType, manifest: Mapping[str, Any]) -> str:
    """Return the namespace that an object belongs to. A Namespace belongs to itself."""
    metadata = manifest["metadata"]
    return str(metadata["name"] if resource.full_name == "namespaces" else metadata.get("namespace", ""))


def _title(resource: ResourceType, manifest: Mapping[str, Any]) -> str:
    """Return the kind and name of an object, such as `deployments.apps shop/web`."""
    metadata = manifest["metadata"]
    namespace = metadata.get("namespace", "")
    name = f"{namespace}/{metadata['name']}" if namespace else metadata["name"]
    return f"{resource.full_name} {name}"
