"""Find the objects to restore from an export, validate each of them, and plan the run."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from enum import StrEnum
from itertools import islice
from pathlib import Path
from typing import Any

from msgspec import structs

from orchestrator import suggest
from orchestrator.cluster.connection import Connection
from orchestrator.commands.resources.restore import plan as planner
from orchestrator.commands.resources.restore.check import why_refused
from orchestrator.commands.resources.restore.cluster import TargetCluster, may_define_kinds
from orchestrator.commands.resources.restore.needs import Storage, needed_classes, place, why_unbound
from orchestrator.commands.resources.restore.notes import Notes
from orchestrator.commands.resources.restore.order import wave_of
from orchestrator.commands.resources.restore.records import Entry, Owner, Records, Result
from orchestrator.commands.resources.restore.rename import rename, without_address, without_health_check_port
from orchestrator.commands.resources.restore.safety import CLAIMS, REMADE, why_kept, why_left_out
from orchestrator.commands.resources.restore.selection import (
    RestoreSelection,
    check_names,
    has_to_be_named,
    is_named,
    is_selected,
)
from orchestrator.commands.resources.restore.steps import FinishRestore
from orchestrator.commands.resources.restore.throttle import Throttle
from orchestrator.engine.plan import Plan
from orchestrator.engine.runs import durations, plan_name
from orchestrator.errors import ApiForbidden, BadUsage, Refused
from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.manifests import LAST_APPLIED, applicable, created_again
from orchestrator.kube.objects import ApiObjects
from orchestrator.maintenance.exports.layout import ENCRYPTED, LEFT_OUT, ObjectPath, parse_path
from orchestrator.maintenance.exports.read_export import Export, ExportedObject, read_export
from orchestrator.output.text import count
from orchestrator.text import names

#: Matches the API server's error for a cluster IP that is taken or out of range.
_ADDRESS = re.compile(r"spec\.clusterIPs?\b")
#: The same for a health check node port, which also cannot be changed in an existing Service.
_HEALTH_CHECK_PORT = re.compile(r"spec\.healthCheckNodePort|HealthCheck NodePort")
_VOLUMES, _CLASSES = "persistentvolumes", "storageclasses.storage.k8s.io"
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
    names: Mapping[str, str] = field(default_factory=dict)  # old namespace -> new namespace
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
    for old, new in options.names.items():
        if not _NAMESPACE.fullmatch(new):
            raise BadUsage(f"--rename={old}={new}: invalid namespace name", remedy="use only a-z, 0-9 and -")
    api = ApiObjects(app.session, app.clock, app.sink, retry_timeout_s=app.settings.retry_timeout_s)
    name = plan_name(planner.KIND, app.clock.wall())
    records = Records(app.reader, name)
    records.create()
    plans = {step.params.plan for plan, _ in durations(planner.KIND) for step in plan.steps_of(FinishRestore.Params)}
    records.delete_leftovers(plans, app.clock.wall() - _DAY_S)
    try:
        export = read_export(options.source)
        home = options.selection.namespaces if len(options.selection.namespaces) == 1 else ()
        place = next(iter(home), app.session.choice.namespace) or "default"
        return _Preparation(api, options, records, export, TargetCluster(api), Notes(records), place).run(name)
    except BaseException:
        records.clear()
        raise


@dataclass(slots=True)
class _Preparation:
    """The state of one pass over an export."""

    api: ApiObjects
    options: ResourceRestoreOptions
    records: Records
    export: Export
    cluster: TargetCluster
    notes: Notes
    home: str  # where objects without a namespace go, as with kubectl
    places: set[str] = field(default_factory=set)  # the namespaces of the export
    found: dict[str, ResourceType] = field(default_factory=dict)  # the kinds of the export
    secrets: list[str] = field(default_factory=list)  # selected Secrets whose values the export does not have
    claims: list[Entry] = field(default_factory=list)  # they wait until all volumes are known
    storage: dict[str, dict[str, Mapping[str, Any]]] = field(default_factory=dict)  # volumes and classes to restore
    needs: dict[tuple[str, str, str], str] = field(default_factory=dict)  # group, kind and name -> who needs that
    missing: set[str] = field(default_factory=set)  # namespaces to create
    described: dict[str, dict[str, Any]] = field(default_factory=dict)  # the namespaces of the export, selected or not
    counts: Counter[str] = field(default_factory=Counter)  # wave -> objects
    left_out: Counter[str] = field(default_factory=Counter)  # what must be selected explicitly -> objects
    converted: Counter[str] = field(default_factory=Counter)  # a change of versions -> objects
    stay: int = 0  # objects that exist, and are not touched
    unchecked: int = 0
    refusals: list[str] = field(default_factory=list)
    titles: dict[str, str] = field(default_factory=dict)  # of the objects -> their files

    def run(self, name: str) -> Prepared:
        options = self.options
        self._check_files()
        entries = (entry for entry in self._entries() if not self._stays(entry))
        throttle = Throttle()
        while batch := list(islice(entries, _BATCH)):
            for outcome in throttle.attempt_all(batch, self._check):
                if outcome.error:
                    raise outcome.error
                entry, why = outcome.item, outcome.value
                known = self.cluster.kind_of(entry.manifest)
                if known.full_name == "services":
                    entry, why = self._without_unavailable(entry, why)
                if why:
                    self.refusals.append(f"  {entry.title}: {why}")
                self.unchecked += why is None
                wave = wave_of(known.group, known.kind, entry.manifest["metadata"].get("annotations"))
                self.records.add(wave, entry)
                self.counts[wave] += 1
        if self.refusals:
            number = count(len(self.refusals), "object")
            recreate = ", or replace them with --existing recreate" if options.existing is Existing.UPDATE else ""
            raise Refused(
                "\n".join([f"the API server would reject {number}; nothing was changed", *self.refusals]),
                remedy=f"fix the files, or skip objects with --exclude KIND{recreate}",
            )
        if not self.counts and not self.stay:
            raise self._nothing()
        title = f"restore {count(self.counts.total(), 'object')} from {self.export.title}"
        plan = planner.restore(
            self.counts, existing=options.existing, name=name, title=title, created=sorted(self.missing)
        )
        return Prepared(plan, self.records, tuple(self._notes()), self.records.results())

    def _without_unavailable(self, entry: Entry, why: str | None) -> tuple[Entry, str | None]:
        """Leave it to the API server to choose what a Service was refused for, and check the Service again."""
        for refusal, without, change in (
            (_ADDRESS, without_address, "a new cluster IP"),
            (_HEALTH_CHECK_PORT, without_health_check_port, "another health check node port"),
        ):
            if why and refusal.search(why):
                entry = structs.replace(entry, manifest=without(entry.manifest))
                self.notes.add(f"Services that get {change}, because theirs is unavailable", entry.title)
                why = self._check(entry)
        return entry, why

    def _notes(self) -> Iterator[str]:
        if not self.export.index.get("complete", True):
            lacks = (
                ", ".join(self.export.index.get("unread", ())) or "everything after the point where it was interrupted"
            )
            yield f"the export is incomplete: it lacks {lacks}"
        for what, number in self.left_out.items():
            yield f"skipping {what} ({count(number, 'object')}); select them with --namespace or --kind, or use --all"
        yield from self.export.notes()
        yield from self.notes.lines()
        if self.stay:
            yield f"skipping {count(self.stay, 'object')} already in the cluster (see --existing)"
        if self.secrets:
            lacking = count(len(self.secrets), "Secret")
            yield f"skipping {lacking} exported without values: {names(self.secrets)}"
        for versions, number in self.converted.items():
            yield f"converting {count(number, 'object')}: {versions}"
        if self.unchecked:
            yield f"{count(self.unchecked, 'object')} could not be validated in advance"
        if self.options.names:
            yield "in renamed namespaces, Services get new IPs and node ports, and PVCs get new volumes"

    def _nothing(self) -> BadUsage:
        text = f"{self.export.title} has nothing to restore"
        if self.notes.harmful:
            return BadUsage(f"{text} except objects {next(iter(self.notes.harmful))}", remedy="select them with --kind")
        if self.left_out:
            what = ", ".join(self.left_out)
            return BadUsage(f"{text} except {what}", remedy="select them with --namespace or --kind, or use --all")
        if self.secrets:
            return BadUsage(
                f"{text} except Secrets without values",
                remedy="export them with --secrets encrypted or --secrets plain",
            )
        return BadUsage(text, remedy="check the source and the selection")

    # ---- what the export has -----------------------------------------------------------------------------------------

    def _check_files(self) -> None:
        """Find kinds that the restore adds to the cluster, and what the export lacks."""
        if not self.export.index.get("complete", True):
            for name in self.export.index.get("unread") or ("the rest of the export",):
                self.notes.lack(name, "missing from the export")
        for path, content in self.export.files():
            if may_define_kinds(content):
                for found in self.export.objects_of(path, content):
                    restored = self._is_restored(self.cluster.kind_of(found.manifest), "")
                    with self._naming_file(found):
                        self.cluster.add_kinds(found.manifest, self.export.index, restored=restored)
            if path.endswith((ENCRYPTED, LEFT_OUT)) and (ref := parse_path(path)):
                self._check_secret(path, ref)

    def _check_secret(self, path: str, ref: ObjectPath) -> None:
        known = self.cluster.kinds["", "Secret"]
        self.places.add(ref.namespace)
        self.found[known.full_name] = known
        if not self._is_restored(known, ref.namespace):
            return
        if path.endswith(LEFT_OUT):
            namespace = self.options.names.get(ref.namespace, ref.namespace)
            self.secrets.append(f"{ref.namespace}/{ref.name}")
            if ref.name not in self.cluster.stored(known, namespace):
                self.notes.lack(f"secrets {namespace}/{ref.name}", "exported without its values")
        elif not self.options.decrypt:
            raise BadUsage(f"{path} is encrypted", remedy="add --identity FILE, or skip Secrets with --exclude secrets")

    def _is_restored(self, known: ResourceType, place: str) -> bool:
        selection = self.options.selection
        return is_selected(selection, known, place) and not has_to_be_named(selection, known, place)

    def _selected(self) -> Iterator[tuple[ResourceType, dict[str, Any], dict[str, Any], str]]:
        """Yield kind, manifest, facts and file of each selected object, with the new names of namespaces."""
        selection = self.options.selection
        for found in self.export.objects(self.options.decrypt):
            with self._naming_file(found):
                if "uid" in found.manifest["metadata"] and created_again(found.manifest):
                    continue
                made = applicable(found.manifest)
                origin = self._origin(found.manifest)
            manifest, facts = dict(made.manifest), {**made.facts, **found.facts, "origin": origin}
            known = self.cluster.kind_of(manifest)
            metadata = dict(manifest["metadata"])
            place = metadata.pop("namespace", "") or self.home
            manifest["metadata"] = {"namespace": place, **metadata} if known.namespaced else metadata
            place = _place(known, manifest)
            self.places |= {place} - {""}
            self.found[known.full_name] = known
            if known.full_name == "namespaces":
                with self._naming_file(found):
                    self.described[self.options.names.get(place, place)] = rename(manifest, self.options.names)
            if not is_selected(selection, known, place):
                continue
            if what := has_to_be_named(selection, known, place):
                self.left_out[what] += 1
                self.records.report(Result("", _title(known, manifest), "left out", f"part of {what}"))
                continue
            with self._naming_file(found):
                manifest = rename(manifest, self.options.names)
            yield known, manifest, facts, found.path

    def _origin(self, manifest: Mapping[str, Any]) -> str | None:
        """Return whether an object comes from this cluster or another one, for `why_left_out`."""
        known, here = self.export.index.get("cluster"), self.cluster.identity
        if not self.export.index and "uid" not in manifest["metadata"]:
            return None
        return "same" if known and known == here else "other"

    @contextmanager
    def _naming_file(self, found: ExportedObject) -> Iterator[None]:
        """Report the file of an object whose fields have the wrong type, such as a string instead of a map."""
        try:
            yield
        except (AttributeError, KeyError, TypeError) as err:
            raise BadUsage(
                f"{self.export.name_of(found.path)}: a field of this {found.manifest['kind']} has the wrong type",
                remedy="fix or remove the file",
            ) from err

    # ---- entries -----------------------------------------------------------------------------------------------------

    def _entries(self) -> Iterator[Entry]:
        """Yield what to restore. Namespaces that are missing are created, whatever is selected."""
        for known, manifest, facts, file in self._selected():
            place = _place(known, manifest)
            if "deletionTimestamp" in self.cluster.namespaces.get(place, ()):
                wait = suggest.kubectl("wait --for=delete", f"namespace/{place}", "--timeout=5m")
                raise Refused(
                    f"namespace {place} is being deleted; nothing was changed",
                    remedy=f"wait until it is gone: {wait}",
                )
            entry = self._entry(known, manifest, facts, file)
            if self._does_harm(known, entry, facts):
                continue
            if place and place not in self.cluster.namespaces:
                self.missing.add(place)
            if known.full_name in (_VOLUMES, _CLASSES):
                self.storage.setdefault(known.full_name, {})[manifest["metadata"]["name"]] = manifest
            if not entry.uid:
                self.needs |= dict.fromkeys(needed_classes(manifest), entry.title)
            if known.full_name == CLAIMS:
                self.claims.append(entry)
            else:
                yield entry
        yield from self._place_claims()
        self._find_classes()
        options, kinds = self.options, tuple(self.found.values())
        check_names(options.selection, options.names, self.places, kinds, tuple(self.cluster.kinds.values()))
        for name in sorted(self.missing):
            if f"namespaces {name}" not in self.titles:
                bare = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
                yield self._entry(self.cluster.kinds["", "Namespace"], self.described.get(name, bare), {}, "")

    def _entry(self, known: ResourceType, manifest: dict[str, Any], facts: Mapping[str, Any], file: str) -> Entry:
        version, metadata = manifest["apiVersion"].rpartition("/")[2], manifest["metadata"]
        if version in known.versions:
            known = replace(known, version=version)
        elif known.versions:
            self.converted[f"{manifest['apiVersion']} → {known.api_version}"] += 1
            manifest = {**manifest, "apiVersion": known.api_version}
        namespace = metadata.get("namespace", "")
        title = _title(known, manifest)
        if title in self.titles:
            remedy = "choose another name with --rename" if self.options.names else "remove one of its files"
            files = " and ".join(map(self.export.name_of, (self.titles[title], file)))
            raise BadUsage(f"{title} would be restored twice, from {files}", remedy=remedy)
        self.titles[title] = file
        stored = self.cluster.stored(known, namespace).get(metadata["name"], {})
        if "deletionTimestamp" in stored:
            self.refusals.append(f"  {title}: it is being deleted; wait until it is gone")
        if "lastApplied" in facts:
            annotations = {**(metadata.get("annotations") or {}), LAST_APPLIED: facts["lastApplied"]}
            manifest = {**manifest, "metadata": {**metadata, "annotations": annotations}}
        owners = tuple(self._owner(owner, namespace) for owner in facts.get("ownerReferences", ()))
        path, managers = known.path(namespace, metadata["name"]), tuple(facts.get("managedFields", ()))
        return Entry(title, path, manifest, stored.get("uid", ""), owners, managers)

    def _owner(self, owner: Mapping[str, Any], namespace: str) -> Owner:
        known = self.cluster.find(owner["apiVersion"], owner["kind"])
        path = known.path(namespace if known.namespaced else "", owner["name"]) if known else ""
        version = known.api_version if known else owner["apiVersion"]
        return Owner(version, owner["kind"], owner["name"], path, owner.get("controller", False))

    def _stays(self, entry: Entry) -> bool:
        """Whether the object exists, and is left unchanged. If so, record that as its result."""
        stays = bool(entry.uid) and self.options.existing is Existing.SKIP
        if entry.uid and self.options.existing is Existing.RECREATE:
            known, metadata = self.cluster.kind_of(entry.manifest), entry.manifest["metadata"]
            namespace = metadata.get("namespace", "")
            stored = self.cluster.stored(known, namespace)[metadata["name"]]
            if why := why_kept(known, stored, lambda: self.cluster.dependents(namespace)):
                self.notes.add(f"not recreated, because {why} (see --existing update)", entry.title)
                stays = True
        if stays:
            self.records.report(Result("", entry.title, "existing"))
            self.stay += 1
        return stays

    def _does_harm(self, known: ResourceType, entry: Entry, facts: Mapping[str, Any]) -> bool:
        """Whether an object is skipped, because it would do harm and --kind does not select it."""
        if (entry.uid and self.options.existing is Existing.SKIP) or is_named(known, self.options.selection.kinds):
            return False
        harm = why_left_out(known, entry.manifest, facts)
        if harm:
            self.notes.leave_out(entry.title, harm)
        return bool(harm)

    # ---- what objects need -------------------------------------------------------------------------------------------

    def _place_claims(self) -> Iterator[Entry]:
        """Yield the PVCs; new ones with the volume that they will get."""
        if not self.claims:
            return
        try:
            volumes = {**self.cluster.whole("", "PersistentVolume"), **self.storage.get(_VOLUMES, {})}
            classes = {**self.cluster.whole("storage.k8s.io", "StorageClass"), **self.storage.get(_CLASSES, {})}
            storage = Storage(volumes, classes)
        except ApiForbidden:  # a user of a single namespace
            storage = None
        for entry in self.claims:
            if entry.uid:
                if why := why_unbound(self.api.found(entry.path) or {}, storage):
                    self.notes.add("existing PVCs without a volume", f"{entry.title} ({why})")
                    self.notes.lack(entry.title, f"the PVC has no volume: {why}")
                yield entry
                continue
            found = place(entry.manifest, storage)
            if not found.keeps and any(owner.controller for owner in entry.owners):
                self.notes.leave_out(entry.title, REMADE)
                continue
            manifest = entry.manifest
            if found.keeps:
                self.notes.add("PVCs that get their volume and data back", f"{entry.title} ({found.keeps})")
            else:
                spec = {key: value for key, value in (manifest.get("spec") or {}).items() if key != "volumeName"}
                manifest = {**manifest, "spec": spec}
            if found.pending:
                self.notes.add("PVCs that get no volume and stay Pending", f"{entry.title} ({found.pending})")
            elif found.lost:
                self.notes.add("PVCs that get a new, empty volume", f"{entry.title} ({found.lost})")
            volume = f"/api/v1/persistentvolumes/{found.keeps}" if found.keeps else ""
            yield structs.replace(
                entry, manifest=manifest, volume=volume, released_by=found.released_by, pending=found.pending
            )

    def _find_classes(self) -> None:
        """Report classes that pods need, and that neither the cluster nor the restore has."""
        for (group, kind, name), title in self.needs.items():
            known = self.cluster.kinds.get((group, kind))
            if known and f"{known.full_name} {name}" not in self.titles:
                with suppress(ApiForbidden):
                    if name not in self.cluster.stored(known, ""):
                        missing = f"{known.full_name} {name}"
                        self.notes.add(
                            "classes missing from the cluster (restore them first with --kind)",
                            f"{missing} for {title}",
                        )
                        self.notes.lack(missing, f"{title} needs it, but the cluster does not have it")

    def _check(self, entry: Entry) -> str | None:
        return why_refused(self.api, self.cluster, entry, self.options.existing)


def _place(known: ResourceType, manifest: Mapping[str, Any]) -> str:
    """Return the namespace that an object belongs to. A Namespace belongs to itself."""
    metadata = manifest["metadata"]
    return str(metadata["name"] if known.full_name == "namespaces" else metadata.get("namespace", ""))


def _title(known: ResourceType, manifest: Mapping[str, Any]) -> str:
    metadata = manifest["metadata"]
    namespace = metadata.get("namespace", "")
    return f"{known.full_name} {f'{namespace}/' if namespace else ''}{metadata['name']}"
