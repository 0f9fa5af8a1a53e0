"""Find the objects to restore from an export, validate each of them, and plan the run.

The objects are streamed: each selected one becomes an `Entry`, is validated by the API server, and is copied to local
files (`Records`), from which the run applies it.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from itertools import islice

from msgspec import structs

from orchestrator.cluster.connection import Connection
from orchestrator.commands.resources.restore import plan as planner
from orchestrator.commands.resources.restore.check import Validation, validate
from orchestrator.commands.resources.restore.cluster import TargetCluster
from orchestrator.commands.resources.restore.dependencies import RestoreDependencies
from orchestrator.commands.resources.restore.entries import EntryBuilder
from orchestrator.commands.resources.restore.notes import Notes
from orchestrator.commands.resources.restore.options import Existing, ResourceRestoreOptions
from orchestrator.commands.resources.restore.order import is_custom, wave_of
from orchestrator.commands.resources.restore.records import BEFORE_RUN, Entry, Records, Result
from orchestrator.commands.resources.restore.rename import without_cluster_ip, without_health_check_port
from orchestrator.commands.resources.restore.safety import why_not_recreated
from orchestrator.commands.resources.restore.source import ExportScanner
from orchestrator.commands.resources.restore.steps import FinishRestore
from orchestrator.commands.resources.restore.throttle import Throttle
from orchestrator.engine.plan import Plan
from orchestrator.engine.runs import plan_name, plans_with_durations
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.objects import ApiObjects
from orchestrator.maintenance.exports.read_export import Export, read_export
from orchestrator.messages.text import names
from orchestrator.output.text import count

#: Matches the API server's error for a cluster IP that is taken or out of range.
_CLUSTER_IP_ERROR = re.compile(r"spec\.clusterIPs?\b")
#: The same for a health check node port, which also cannot be changed in an existing Service.
_HEALTH_CHECK_PORT_ERROR = re.compile(r"spec\.healthCheckNodePort|HealthCheck NodePort")
_SELECT_HINT = "select them with --namespace or --kind, or use --all"
_OLD_EXPORT = (
    "the export is from orchestrator 0.3.0 or earlier: it lacks most objects that operators control, and finished "
    "workflows, backups and restores will run again (see --exclude)"
)
_BATCH = 64
_NAMESPACE = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")


@dataclass(frozen=True, slots=True)
class Prepared:
    """A restore that can start, and the notes to show first."""

    plan: Plan
    notes: tuple[str, ...]
    results: tuple[Result, ...]  # of the objects that the run does not touch


def new_records(app: Connection) -> AbstractContextManager[Records]:
    """Create the files of a new restore. Stay in this context until its run has started, or they may be deleted."""
    return Records(app.reader, plan_name(planner.KIND, app.clock.wall())).created(_plans_of_runs)


def prepare(app: Connection, options: ResourceRestoreOptions, records: Records) -> Prepared:
    """Check every object, and plan the restore. Nothing is changed in the cluster."""
    try:
        _check_new_namespaces(options)
        api = ApiObjects(app.session, app.clock, app.sink, retry_timeout_s=app.settings.retry_timeout_s)
        export = read_export(options.source)
        selected = options.selection.namespaces
        # Manifests without a namespace go to the only --namespace, or else to that of the kubeconfig's context.
        namespace = selected[0] if len(selected) == 1 else app.session.choice.namespace
        preparation = _Preparation(api, export, options, records, default_namespace=namespace or "default")
        return preparation.run(records.plan)
    except BaseException:
        records.clear()
        raise


def _check_new_namespaces(options: ResourceRestoreOptions) -> None:
    for old, new in options.namespace_renames.items():
        if not _NAMESPACE.fullmatch(new):
            raise BadUsage(f"--rename={old}={new}: invalid namespace name", remedy="use only a-z, 0-9 and -")


def _plans_of_runs() -> set[str]:
    """Return the plan names of the restores that have a journal on this machine."""
    plans = [plan for plan, _step_durations in plans_with_durations(planner.KIND)]
    return {step.params.plan for plan in plans for step in plan.steps_of(FinishRestore.Params)}


class _Preparation:
    """Validates the entries of a restore, stores them for the run, and collects what to tell the user."""

    def __init__(
        self, api: ApiObjects, export: Export, options: ResourceRestoreOptions, records: Records, default_namespace: str
    ) -> None:
        self.api = api
        self.export = export
        self.options = options
        self.records = records
        self.cluster = TargetCluster(api)
        self.notes = Notes(records, options.source_name)
        self.scanner = ExportScanner(export, options, self.cluster, records, self.notes, default_namespace)
        self.dependencies = RestoreDependencies(api, self.cluster, self.notes)
        self.builder = EntryBuilder(self.scanner, self.dependencies, options, self.cluster, self.notes, records)
        self.objects_per_wave: Counter[str] = Counter()
        self.unchanged_count = 0  # objects that exist, and are not touched
        self.unvalidated_count = 0

    def run(self, name: str) -> Prepared:
        options = self.options
        self.scanner.scan_files()
        self._validate_and_store(self._skip_existing(self._entries()))

        if self.notes.rejections and not options.skip_rejected:
            raise self._rejection_error()
        for rejected, why in self.notes.rejections.items():
            self.notes.add("skipping objects that the API server would reject", rejected)
            self.notes.report_failure(rejected, why)
        has_problems = self.notes.rejections or self.builder.terminating_count
        if not self.objects_per_wave and not self.unchanged_count and not has_problems:
            raise self._nothing_to_restore_error()
        title = f"restore {count(self.objects_per_wave.total(), 'object')} from {self.export.title}"
        plan = planner.restore(
            self.objects_per_wave,
            existing=options.existing,
            name=name,
            title=title,
            created=sorted(self.builder.new_namespaces),
        )
        return Prepared(plan, tuple(self._note_lines()), self.records.results())

    def _entries(self) -> Iterator[Entry]:
        """Yield everything to restore, one object at a time."""
        yield from self.builder.selected_entries()
        # The rest needs the whole export to have been read.
        self.dependencies.report_missing_classes(restored_titles=self.builder.file_by_title)
        self.scanner.check_flags()
        yield from self.builder.missing_namespaces()

    def _skip_existing(self, entries: Iterator[Entry]) -> Iterator[Entry]:
        """Report the existing objects that must stay unchanged, and yield all other entries."""
        action = self.options.existing
        for entry in entries:
            if not entry.existed or entry.replaces_default:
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

    def _validate_and_store(self, entries: Iterator[Entry]) -> None:
        """Validate the objects in batches, and store a copy of each for the run."""
        throttle = Throttle()
        while batch := list(islice(entries, _BATCH)):
            for outcome in throttle.attempt_all(batch, self._validate):
                if outcome.error:
                    raise outcome.error
                if outcome.value is not None:
                    entry, validation = self._drop_rejected_allocations(outcome.item, outcome.value)
                    self._record_validation(entry, validation)

    def _validate(self, entry: Entry) -> Validation:
        return validate(self.api, self.cluster, entry, self.options.existing)

    def _record_validation(self, entry: Entry, validation: Validation) -> None:
        if validation.problem:
            self.notes.reject(entry.title, validation.problem)
        else:
            self._add_to_wave(entry)
        if not validation.is_conclusive:
            self.unvalidated_count += 1

    def _add_to_wave(self, entry: Entry) -> None:
        resource = self.cluster.kind_of(entry.manifest)
        wave = wave_of(resource.group, resource.kind, entry.manifest)
        self.records.add(wave, entry)
        self.objects_per_wave[wave] += 1

    def _drop_rejected_allocations(self, entry: Entry, validation: Validation) -> tuple[Entry, Validation]:
        """Drop a Service's cluster IP or health check port if the API server rejected it, and validate again."""
        if self.cluster.kind_of(entry.manifest).full_name != "services":
            return entry, validation
        if validation.problem and _CLUSTER_IP_ERROR.search(validation.problem):
            entry = structs.replace(entry, manifest=without_cluster_ip(entry.manifest))
            self.notes.add("Services that get a new cluster IP, because theirs is unavailable", entry.title)
            validation = self._validate(entry)
        if validation.problem and _HEALTH_CHECK_PORT_ERROR.search(validation.problem):
            entry = structs.replace(entry, manifest=without_health_check_port(entry.manifest))
            self.notes.add(
                "Services that get another health check node port, because theirs is unavailable", entry.title
            )
            validation = self._validate(entry)
        return entry, validation

    def _note_lines(self) -> Iterator[str]:
        if not self.export.index.get("complete", True):
            lacks = (
                ", ".join(self.export.index.get("unread", ())) or "everything after the point where it was interrupted"
            )
            yield f"the export is incomplete: it lacks {lacks}"
        has_custom_kinds = any(is_custom(resource.group) for resource in self.scanner.export_kinds.values())
        if self.export.omits_controlled_objects and has_custom_kinds:
            yield _OLD_EXPORT
        for category, number in self.scanner.opt_in_skipped.items():
            yield f"skipping {category} ({count(number, 'object')}); {_SELECT_HINT}"
        yield from self.export.notes()
        yield from self.notes.lines()
        if self.scanner.recreated_count:
            yield f"skipping {count(self.scanner.recreated_count, 'object')} that Kubernetes recreates"
        if self.unchanged_count:
            yield f"skipping {count(self.unchanged_count, 'object')} already in the cluster (see --existing)"
        if self.scanner.secrets_without_values:
            lacking = count(len(self.scanner.secrets_without_values), "Secret")
            yield f"skipping {lacking} exported without values: {names(self.scanner.secrets_without_values)}"
        for versions, number in self.builder.converted.items():
            yield f"converting {count(number, 'object')}: {versions}"
        if self.unvalidated_count:
            yield f"{count(self.unvalidated_count, 'object')} could not be validated in advance"
        if self.options.namespace_renames:
            yield "in renamed namespaces, Services get new IPs and node ports, and PVCs get new volumes"

    def _rejection_error(self) -> Refused:
        number = count(len(self.notes.rejections), "object")
        lines = [f"  {title}: {why}" for title, why in self.notes.rejections.items()]
        recreate = ", replace the objects with --existing recreate," if self.options.existing is Existing.UPDATE else ""
        return Refused(
            "\n".join([f"the API server would reject {number}; nothing was changed", *lines]),
            remedy=f"fix the files{recreate} or restore the rest with --skip-rejected",
            with_flags=("--skip-rejected",),
        )

    def _nothing_to_restore_error(self) -> BadUsage:
        text = f"{self.export.title} has nothing to restore"
        if self.notes.harmful:
            first_reason = next(iter(self.notes.harmful))  # a clause, such as "whose volume is gone"
            return BadUsage(
                f"{text} except objects {first_reason}",
                remedy=f"to restore them: {self.notes.restore_command(first_reason)}",
            )
        if self.scanner.opt_in_skipped:
            category = ", ".join(self.scanner.opt_in_skipped)
            return BadUsage(f"{text} except {category}", remedy=_SELECT_HINT)
        if self.scanner.secrets_without_values:
            return BadUsage(
                f"{text} except Secrets without values",
                remedy="export them with --secrets encrypted or --secrets plain",
            )
        if self.scanner.recreated_count:
            return BadUsage(
                f"{text} except objects that Kubernetes recreates", remedy="restore their owners, such as Deployments"
            )
        return BadUsage(text, remedy="check the source and the selection")
