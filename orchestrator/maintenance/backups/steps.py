"""The steps of a backup after the snapshot: recovery set, destinations, temporary files.

The recovery set has the files for rebuilding a control plane node. A record is the JSON file that describes a snapshot.
Files are "staged" on this machine until they are stored. A drill restores the snapshot into a temporary etcd.
"""

from __future__ import annotations

import io
import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec

from orchestrator.cluster.commands import drop_cached_facts, run_command
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.cluster.stores import Store
from orchestrator.engine.actions import Converge, StepContext, Tools
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams, read_facts, recorded
from orchestrator.errors import (
    ApiError,
    BackupError,
    CommandFailed,
    CommandTimedOut,
    FactUnreadable,
    HostError,
    OrchestratorError,
    Refused,
)
from orchestrator.local.paths import is_dir, is_file, replace_file
from orchestrator.maintenance.backups import recovery_archive as recovery
from orchestrator.maintenance.backups.format.contents import kubeadm_configuration
from orchestrator.maintenance.backups.recovery_set import kubelet_files, referenced_files
from orchestrator.maintenance.backups.snapshot_steps import STAGING, read_record, staged_snapshot
from orchestrator.maintenance.backups.store import catalogue, pruning, records
from orchestrator.maintenance.backups.store.destinations.url import open_store, parse_destination
from orchestrator.maintenance.backups.store.encryption import memory_file, pack
from orchestrator.maintenance.backups.store.records import Part, Record
from orchestrator.maintenance.backups.uploads import (
    delete_expired,
    has_complete_copy,
    pack_snapshot,
    refuse_if_still_missing,
    upload_recovery_set,
)
from orchestrator.maintenance.kubeadm.packages.steps import host_facts
from orchestrator.messages import suggest
from orchestrator.shell import invocation, script

#: The suffix of the file that `save_problem` writes next to a staged file.
_PROBLEM_SUFFIX = ".lacks"
#: Flags that refer to files that a component writes.
_OUTPUT_FILE_FLAG = re.compile(r"log-(path|file|dir|outputs)$|^(data|wal)-dir$")

# Given the CAs, the service account key and its configuration, kubeadm can recreate everything else. The manifests
# only contain the paths of files such as encryption keys and audit policies, so the script gets those paths, translated
# to the host. Symlinks are followed.
# Source: kubeadm's documentation, "Certificate management", and its phases.
_COLLECT = script(__file__, "collect_recovery_set.sh")


# ---- recovery set -----------------------------------------------------------------------------------------------


class CollectRecoverySet(Converge):
    """Collect the files that new machines need for a rebuild, and encrypt them."""

    name = "etcd.recovery"
    label = "collect the recovery set"

    class Params(StepParams, frozen=True):
        file: str
        recipients: tuple[str, ...]  # age public keys; none for no encryption
        snapshot: str = ""  # the staged file of the snapshot that the set belongs to
        destinations: tuple[str, ...] = ()  # only for hints; empty in journals from before 0.3.0

    class Facts(StepFacts, frozen=True, kw_only=True):
        is_staged: bool = msgspec.field(name="there")  # the recovery set is staged on this machine
        failure: str = ""  # why the host could not pack it

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        problem = _read_problem(reader.local_path(step.params.file))
        return self.Facts(
            is_staged=reader.local_file(step.params.file) is not None,
            failure=problem.why if problem.failed_on_host else "",
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.is_staged:
            return Done("collected")
        if facts.failure:
            return Done("failed; continuing without it", warning=facts.failure)
        return Needed("collect certificates, keys, manifests and configuration")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Pack the set on the host, check it as a rebuild would, and encrypt it before any of it is on a disk here."""
        # A missing or incomplete set does not keep the snapshot from being stored: see `ReportDeferredFailure`.
        # But a stopped cluster cannot be backed up again, so `cluster stop` fails here, where `resume` tries again.
        record = read_record(writer.local_file(step.params.snapshot))
        is_before_stop = record is not None and record.reason == "pre-stop"
        how_to_skip = _how_to_skip_the_set(step.params, is_before_stop=is_before_stop)
        run.guard()
        drop_cached_facts(writer, step.node)
        timeout_s = step.timeout_s or 0.0  # the plan always sets one
        layout = writer.layout(step.node)
        paths = [*kubelet_files(layout), *_files_read_by_static_pods(writer, step.node)]
        argv = invocation(_COLLECT, paths=paths)
        target = writer.local_path(step.params.file)
        try:
            archive = run_command(writer, step.node, argv, timeout_s=timeout_s, private=True).stdout
        except (CommandFailed, CommandTimedOut) as err:
            err.remedy = f"check etcd, tar and free disk space on {step.node}\n{how_to_skip}"
            if is_before_stop:
                raise
            save_problem(target, f"the recovery set is missing: {err}", err.remedy, failed_on_host=True)
            return
        try:
            archive = recovery.with_layout(archive, layout)
            archive = recovery.with_configuration(archive, lambda: _kubeadm_configuration(writer, step))
            warnings = recovery.check_collected(io.BytesIO(archive), step.node)
            problem = None
        except (BackupError, FactUnreadable, Refused) as err:
            warnings = ()
            problem = BackupError(str(err), remedy=f"{err.remedy}\n{how_to_skip}")
            if is_before_stop:
                raise problem from err
        _stage_recovery_set(archive, target, step.params.recipients, problem)
        run.emit("etcd.recovery", file=str(target), size_bytes=target.stat().st_size)
        # The set is kept, but a rebuild from it has limits. The console prints this event as `NODE: WARNING: why`.
        for why in warnings:
            run.emit("etcd.reserved", level="warning", why=why)


def _how_to_skip_the_set(params: CollectRecoverySet.Params, *, is_before_stop: bool) -> str:
    if not is_before_stop:
        return "or skip the set with --no-recovery-set"
    flags = ["--no-recovery-set"]
    for url in params.destinations:
        flags += ["--to", url]
    for recipient in params.recipients:
        flags += ["--recipient", recipient]
    backup = suggest.orchestrator("etcd backup", *flags)
    reminder = "" if params.destinations else " with your --to"
    return f"or undo this run, run `{backup}`{reminder}, and stop with --no-snapshot"


def _files_read_by_static_pods(reader: ClusterReader, node: str) -> Iterator[str]:
    for component, manifest in host_facts(reader, node).manifests.items():
        for flag, path in referenced_files(manifest.text, component):
            if not _OUTPUT_FILE_FLAG.search(flag):
                yield path


def _stage_recovery_set(
    archive: bytes, target: Path, recipients: tuple[str, ...], problem: OrchestratorError | None
) -> None:
    """Encrypt the archive from memory into `target`. The file appears last, because it marks the step as done."""
    with memory_file() as memory:
        memory.write(archive)
        memory.flush()
        memory.seek(0)
        target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        part = target.with_name(f".{target.name}.part")
        for old in (target, part, _problem_file(target)):
            old.unlink(missing_ok=True)
        pack(Path(f"/dev/fd/{memory.fileno()}"), part, level=3, recipients=recipients)
        if problem:
            save_problem(target, str(problem), problem.remedy)
        part.replace(target)


class ReportDeferredFailure(Converge):
    """Fail, once everything is stored, if the recovery set is not enough for a rebuild, or the drill failed.

    1. `CollectRecoverySet` or `DrillSnapshot` leaves a problem file (`save_problem`), and the run continues.
    2. This step reads the file into its facts, which the journal stores. It then deletes the file, and fails.
    3. A resumed run, which could not fix the problem, finds no file and finishes. It quotes the journal.
    """

    name = "etcd.complete"
    label = "check the backup"

    class Params(StepParams, frozen=True):
        file: str  # the staged recovery set, or the snapshot that was restored into a temporary etcd

    class Facts(StepFacts, frozen=True, kw_only=True):
        why: str = ""  # what is wrong with the backup
        remedy: str = ""
        failed_on_host: bool = False  # the host could not pack a recovery set, which has its own exit code

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return _read_problem(reader.local_path(step.params.file))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.why:
            return Needed(facts.why)
        if not history.has_started:  # a preview: there is no backup to check yet
            return Needed("check that the backup is complete")
        if problem := known_problem(step, history):
            return Done(f"reported before: {problem}", warning=problem)
        return Done("nothing is missing")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        if facts.why:
            _problem_file(writer.local_path(step.params.file)).unlink(missing_ok=True)
            remedy = f"{facts.remedy}\nthen run the backup again"
            error_type = HostError if facts.failed_on_host else BackupError
            raise error_type(f"the snapshot is stored, but {facts.why}", remedy=remedy)


def known_problem(step: Step[Any], history: History) -> str:
    """Return what was wrong with the file when `ReportDeferredFailure` began; "" if it was complete, or not checked."""
    facts = recorded(history, step.id, ReportDeferredFailure.Facts)
    return facts.why if facts else ""


def save_problem(staged: Path, why: str, remedy: str, *, failed_on_host: bool = False) -> None:
    """Keep what is wrong with a staged file until everything is stored: see `ReportDeferredFailure`."""
    problem = ReportDeferredFailure.Facts(why=why, remedy=remedy, failed_on_host=failed_on_host)
    replace_file(_problem_file(staged), msgspec.json.encode(problem))


def _read_problem(staged: Path) -> ReportDeferredFailure.Facts:
    saved = json.loads(_problem_file(staged).read_bytes()) if has_problem(staged) else {}
    return read_facts(saved, ReportDeferredFailure.Facts)


def has_problem(staged: Path) -> bool:
    """Return whether `save_problem` was called for the file."""
    return is_file(_problem_file(staged))


def _problem_file(staged: Path) -> Path:
    return staged.with_name(f"{staged.name}{_PROBLEM_SUFFIX}")


def _kubeadm_configuration(reader: ClusterReader, step: Step[Any]) -> str:
    """Read kubeadm's configuration from the API, or else from the snapshot; "" if neither has it."""
    try:
        if step.params.without_api:
            reader.ping_api()  # fails fast, whereas the next request would wait for the API
        return reader.kubeadm_configuration()
    except ApiError:
        path = reader.local_file(step.params.snapshot)
        return kubeadm_configuration(path) if path else ""


# ---- destinations -----------------------------------------------------------------------------------------------


class StoreSnapshot(Converge):
    """Upload the snapshot with its record to every destination."""

    name = "etcd.store"
    label = "store the snapshot"

    class Params(StepParams, frozen=True):
        file: str
        recovery: str  # the staged recovery set; "" without one
        destinations: tuple[str, ...]
        recipients: tuple[str, ...]  # age public keys; none for no encryption
        level: int | None  # the compression level of zstd; None for no compression
        pin: str  # why the snapshot is pinned; "" if it is not
        #: Directories that received an earlier backup, but no longer exist.
        vanished_directories: tuple[str, ...] = msgspec.field(default=(), name="used")
        #: As in `ApplyRetention`, which the run does not reach while one destination fails.
        keep: str = ""
        unfinished: tuple[str, ...] = ()

    class Facts(StepFacts, frozen=True, kw_only=True):
        stored: dict[str, bool | str]  # destination -> True (has the snapshot), False (lacks it), or an error message

        @property
        def urls_with_snapshot(self) -> list[str]:
            return [url for url, stored in self.stored.items() if stored is True]

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._packed: dict[str, tuple[Path, Part]] = {}  # step ID -> the packed file, and its entry in the record

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        record = read_record(reader.local_file(step.params.file))
        if record is None:
            return self.Facts(stored={})
        stored: dict[str, bool | str] = {}
        for url in step.params.destinations:
            destination = parse_destination(url)
            try:
                snapshots = catalogue.read(reader.read_store(destination.url, step.node, open_store)).snapshots
            except OrchestratorError as err:
                stored[url] = str(err)
            else:
                stored[url] = has_complete_copy(snapshots, record, destination.file)
        return self.Facts(stored=stored)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        missing = [url for url in step.params.destinations if url not in facts.urls_with_snapshot]
        return Needed(f"to {', '.join(missing)}") if missing else Done("at every destination")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        path, record = staged_snapshot(writer, step.params.file)
        failed: list[tuple[str, OrchestratorError]] = []
        done = list(facts.urls_with_snapshot)
        for url in step.params.destinations:
            if url in done:
                continue
            run.guard()
            try:
                self._put(writer, step, path, record, url, run)
                if isinstance(facts.stored.get(url), str):  # raise the probe's error now, instead of waiting it out
                    catalogue.read(writer.store(parse_destination(url).url, step.node, open_store))
                done.append(url)
            except OrchestratorError as err:
                failed.append((url, err))
        if failed:
            error = _combine_upload_errors(failed, stored_at=done)
            for url in done:
                for retention_error in self._make_room(writer, step, record, url, run):
                    error.add_note(str(retention_error))
            raise error

    def _make_room(
        self, writer: ClusterWriter, step: Step[Params], record: Record, url: str, run: StepContext
    ) -> Sequence[OrchestratorError]:
        """Apply retention at a destination that has the snapshot, so that it does not fill up. Return the errors."""
        params = step.params
        lacks_recovery_set = bool(params.recovery) and has_problem(writer.local_path(params.recovery))
        if not params.keep or lacks_recovery_set or parse_destination(url).file:
            return []
        try:
            store = writer.store(url, step.node, open_store)
            reasons = pruning.expired(store, record, params.keep, self.clock.wall(), params.unfinished)
            return delete_expired(store, reasons, run)
        except (BackupError, HostError) as err:
            return [err]

    def _put(
        self, writer: ClusterWriter, step: Step[Params], path: Path, record: Record, url: str, run: StepContext
    ) -> None:
        destination = parse_destination(url)
        store = writer.store(destination.url, step.node, open_store)
        if url in step.params.vanished_directories:
            refuse_if_still_missing(url)
        if destination.file:
            data = self._put_plain_file(store, step, path, record, destination.file)
        else:
            data = self._put_packed(writer, store, step, path, record)
        run.emit("etcd.stored", destination=store.url, file=data.file, size_bytes=data.size_bytes)

    def _put_plain_file(self, store: Store, step: Step[Params], path: Path, record: Record, file: str) -> Part:
        """Upload a FILE.db that etcdutl can restore: neither compressed nor encrypted, and without a recovery set."""
        data = msgspec.structs.replace(record.data, file=file)
        stored_record = msgspec.structs.replace(record, data=data, pin=step.params.pin)
        record_stem = file.removesuffix(records.DATA_SUFFIX)
        store.put(path, data.file, data.sha256)
        store.put_bytes(records.encode(stored_record), record_stem + records.RECORD_SUFFIX)
        return data

    def _put_packed(self, reader: ClusterReader, store: Store, step: Step[Params], path: Path, record: Record) -> Part:
        """Upload the recovery set, the packed snapshot and its record."""
        packed_path, data = self._pack(step, path, record)
        recovery_part = upload_recovery_set(reader, store, step.params.recovery, record.name)
        stored_record = msgspec.structs.replace(
            record,
            data=data,
            pin=step.params.pin,
            recovery=recovery_part,
            recovery_is_incomplete=recovery_part is not None and has_problem(reader.local_path(step.params.recovery)),
            recipients=step.params.recipients,
        )
        store.put(packed_path, data.file, data.sha256)
        store.put_bytes(records.encode(stored_record), record.name + records.RECORD_SUFFIX)
        return data

    def _pack(self, step: Step[Params], path: Path, record: Record) -> tuple[Path, Part]:
        """Compress and encrypt the snapshot, once per process. An earlier process may have left half a file."""
        if step.id not in self._packed:
            self._packed[step.id] = pack_snapshot(path, record, step.params.level, step.params.recipients)
        return self._packed[step.id]


def _combine_upload_errors(failed: list[tuple[str, OrchestratorError]], stored_at: list[str]) -> OrchestratorError:
    """Return the first destination's error, with notes about the other errors and about where the snapshot is."""
    _, first_error = failed[0]
    for url, other in failed[1:]:
        first_error.add_note(f"{url}: {other}")
    nowhere = "no destination has it; the snapshot is still on this machine"
    first_error.add_note(f"stored at {', '.join(stored_at)}" if stored_at else nowhere)
    return first_error


# ---- temporary files --------------------------------------------------------------------------------------------


def staged_files(directory: Path, plan: str) -> list[Path]:
    """List the staged files of a plan, such as `PLAN.db` and `.PLAN.recovery.tar.part`."""
    return list(directory.glob(f"*{plan}[.-]*")) if is_dir(directory) else []


class _StagedFilesStep(Converge):
    class Facts(StepFacts, frozen=True, kw_only=True):
        files: list[str] = msgspec.field(name="left")  # the names of the staged files

    def apply(self, writer: ClusterWriter, step: Step[Any], facts: Facts, run: StepContext) -> None:
        run.guard()
        for name in facts.files:
            (writer.local_path(STAGING) / name).unlink(missing_ok=True)


class SupersedeBackups(_StagedFilesStep):
    """Delete the staged files of earlier backups: this one takes a newer snapshot."""

    name = "etcd.supersede"
    label = "clean up after failed backups"

    class Params(StepParams, frozen=True):
        plans: tuple[str, ...]  # failed runs, whose files are no longer needed

    def probe(self, reader: ClusterReader, step: Step[Params]) -> _StagedFilesStep.Facts:
        files = (path for plan in step.params.plans for path in staged_files(reader.local_path(STAGING), plan))
        return self.Facts(files=sorted(path.name for path in files))

    def decide(self, facts: _StagedFilesStep.Facts, step: Step[Params], history: History) -> Decision:
        if facts.files:
            return Needed(f"temporary files from failed runs: {', '.join(step.params.plans)}")
        return Done("no temporary files from failed runs")


class UnstageFiles(_StagedFilesStep):
    name = "etcd.unstage"
    label = "delete local temporary files"

    class Params(StepParams, frozen=True):
        """The files are those of `plan`."""

    def probe(self, reader: ClusterReader, step: Step[Params]) -> _StagedFilesStep.Facts:
        staged = staged_files(reader.local_path(STAGING), step.params.plan)
        if not step.params.is_undo:  # keep the problem files for `ReportDeferredFailure`
            staged = [path for path in staged if path.suffix != _PROBLEM_SUFFIX]
        return self.Facts(files=sorted(path.name for path in staged))

    def decide(self, facts: _StagedFilesStep.Facts, step: Step[Params], history: History) -> Decision:
        is_preview = not history.has_started  # nothing is staged yet, but it will be
        return Needed("the staged snapshot") if facts.files or is_preview else Done("no temporary files")
