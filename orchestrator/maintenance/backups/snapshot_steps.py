"""The step that takes a snapshot of etcd on a host, downloads it, verifies it and writes its record.

The record is a JSON file next to the snapshot that describes it. Recipients are the public keys for its encryption.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import define
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.cluster.topology import saved_hosts
from orchestrator.engine.actions import Converge, StepContext, Tools, action_types
from orchestrator.engine.host import STATE, plan_directory
from orchestrator.engine.plan import (
    Decision,
    Done,
    History,
    Needed,
    Plan,
    PlanBuilder,
    Step,
    StepFacts,
    StepParams,
    Wave,
)
from orchestrator.errors import (
    BackupError,
    FactUnreadable,
    HostError,
    HostUnreachable,
    Interrupted,
    LeaseLost,
    OrchestratorError,
    Refused,
)
from orchestrator.local.paths import is_file
from orchestrator.maintenance.backups.format.snapshot import examine, is_intact
from orchestrator.maintenance.backups.snapshot_keys import check_keys, find_api_server_host
from orchestrator.maintenance.backups.snapshot_record import build_record
from orchestrator.maintenance.backups.store import pruning, records
from orchestrator.maintenance.backups.store.destinations.directory import DirectoryStore
from orchestrator.maintenance.backups.store.encryption import pack
from orchestrator.maintenance.backups.store.keys import resolve_recipients
from orchestrator.maintenance.backups.store.records import Record, RecordedHost
from orchestrator.maintenance.backups.uploads import delete_expired
from orchestrator.maintenance.etcd.hosts import EtcdHost, parse_host
from orchestrator.maintenance.etcd.queries import ETCD_HOST
from orchestrator.maintenance.etcd.quorum import read_external_members
from orchestrator.maintenance.lock_location import lock_node
from orchestrator.maintenance.run_steps import TidyHost, left_on_host
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.shell import invocation, script
from orchestrator.transport.locate import destination_of

DOWNLOAD_S = 1800.0
#: The local directory of files on their way to a destination.
STAGING = "staging"
_ENCRYPTED_SUFFIX = ".zst.age"
#: Prints those of its arguments that are files or empty directories.
REMOVABLE_PATHS = define("removable-paths", r'find "$@" -maxdepth 0 \( -type f -o -empty \) 2> /dev/null || true', 30.0)

#: Runs `etcdctl snapshot save` under systemd-run, with a timeout: etcdctl waits forever for an endpoint that is down.
#: Source: etcdctl; systemd 252, `is_clean_exit`.
_SAVE = script(__file__, "save_snapshot.sh")
#: Throttles etcdctl, because etcd sends as fast as the client reads, which slows down all other clients. The script
#: applies the quota in slices that are shorter than an API request.
#: Another client's p99 latency is 3 to 6 ms at rest, 5 to 6 ms at 10%, 8 to 15 ms at 50%, and up to 132 ms unlimited.
#: Source: measured on 2 cores; systemd.resource-control(5).
_CPU_QUOTA = "10%"
#: The database may grow while it is copied.
_SPACE_FACTOR = 1.1


def record_name(file: str) -> str:
    """Return the file name of a snapshot's record."""
    stem, _ = records.split_name(file)
    return stem + records.RECORD_SUFFIX


def read_record(snapshot: Path | None) -> Record | None:
    """Read the record next to a snapshot; None without one. Other tools also write JSON files there."""
    if snapshot is None:
        return None
    file = snapshot.with_name(record_name(snapshot.name))
    content = file.read_bytes() if is_file(file) else b""
    return records.decode(content, file.name, str(file.parent)) if records.is_record(content) else None


def staged_snapshot(reader: ClusterReader, file: str) -> tuple[Path, Record]:
    """Return the downloaded snapshot of a run, with its record."""
    path = reader.local_file(file)
    record = read_record(path)
    if path is None or record is None:
        raise FactUnreadable("the staged snapshot no longer exists", remedy="start a new backup")
    return path, record


def write_record(path: Path, record: Record) -> None:
    DirectoryStore(path.parent).put_bytes(records.encode(record), path.with_suffix(records.RECORD_SUFFIX).name)


def encrypted_snapshot(reader: ClusterReader, file: str) -> Path | None:
    """Return the encrypted form of a run's snapshot; None if there is none, or it is not complete yet."""
    path = reader.local_file(file + _ENCRYPTED_SUFFIX)
    record = read_record(path)
    return path if record and record.encrypted else None


def readable_snapshot(reader: ClusterReader, file: str) -> Path | None:
    """Return a run's snapshot in plain form; None if there is none.

    Encryption deletes the plain file, except before a restore, which keeps it in `STAGING` until the run ends.
    """
    return reader.local_file(file) or reader.local_file(f"{STAGING}/{file}")


def describe_snapshot(reader: ClusterReader, file: str) -> str:
    """Return where a run's snapshot is, and which keys can decrypt it."""
    path = encrypted_snapshot(reader, file)
    record = read_record(path)
    return f"{path} ({_encrypted_for(record.recipients)})" if record else str(reader.local_path(file))


def _encrypted_for(recipients: Sequence[str]) -> str:
    shown = [f"{key.split()[0]} …{key[-16:]}" if key.startswith("ssh-") else key for key in recipients]
    return f"encrypted for {names(shown)}"


class TakeSnapshot(Converge):
    """Take a snapshot of etcd, and keep it on this machine with its record.

    The snapshot before a change is encrypted if the settings list recipients. No undo or rollback reads it.
    """

    name = "etcd.snapshot"
    label = "take an etcd snapshot"

    class Params(StepParams, frozen=True):
        file: str  # the local file of the snapshot
        reason: str  # why it is taken: one of `backup_store.records.REASONS`
        hosts: tuple[RecordedHost, ...] = ()  # for the record
        #: A failure is only a warning, and the step leaves nothing on the host for a later one to remove.
        best_effort: bool = False
        keep: str = ""  # the retention policy that is then applied on this machine, as `--keep` takes it

    class Facts(StepFacts, frozen=True, kw_only=True):
        path: str  # the file on this machine
        intact: bool
        #: The keys for which it still has to be encrypted.
        pending_recipients: list[str] = msgspec.field(default_factory=list, name="recipients")
        failure: str = ""  # why a `best_effort` step has no snapshot

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._verified: dict[Path, tuple[int, ...]] = {}  # the `_file_version` at the time of the verification
        self._failures: dict[str, str] = {}  # by the ID of a `best_effort` step

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        """Check whether the snapshot is here, is intact, and has a record."""
        if step.id not in self._failures:
            with self._tolerating_failure(step):
                return self._read_snapshot(reader, step)
        return self.Facts(path="", intact=False, failure=self._failures[step.id])

    @contextmanager
    def _tolerating_failure(self, step: Step[Params]) -> Iterator[None]:
        """Record the error of a `best_effort` step instead of raising it, unless the whole run has to stop."""
        try:
            yield
        except Interrupted, LeaseLost, HostUnreachable:
            raise
        except (OrchestratorError, OSError) as err:
            if not step.params.best_effort:
                raise
            self._failures[step.id] = str(err)

    def _read_snapshot(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        path = reader.local_file(step.params.file)
        # Encryption deletes the plain file last, so it has only finished once that file is gone.
        if path is None and (encrypted := encrypted_snapshot(reader, step.params.file)):
            return self.Facts(path=str(encrypted), intact=True)
        # The snapshots of `etcd backup` and `cluster stop` are encrypted later, when they are stored.
        is_staged = step.params.file.startswith(f"{STAGING}/")
        pending_recipients = () if is_staged else resolve_recipients(self.tools.backup_recipients)
        intact = path is not None and read_record(path) is not None and self._is_intact(path)
        return self.Facts(path=str(path or ""), intact=intact, pending_recipients=list(pending_recipients))

    def _is_intact(self, path: Path) -> bool:
        """Verify the file, unless this process has already done so and the file has not changed since."""
        return self._verified.get(path) == _file_version(path) or is_intact(path)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.failure:
            backup = suggest.orchestrator("etcd backup")
            warning = f"continuing without an etcd snapshot: {facts.failure}. To check that backups work: {backup}"
            return Done("no snapshot was taken", warning=warning)
        if facts.pending_recipients:
            return Needed(f"save and verify a snapshot, {_encrypted_for(facts.pending_recipients)}")
        return Done(f"verified: {facts.path}") if facts.intact else Needed("save and verify a snapshot")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        with self._tolerating_failure(step):
            self._take_and_encrypt(writer, step, facts, run)
        if step.id in self._failures:
            _delete_local_files(writer, step.params.file)
        elif step.params.keep:
            self._delete_older(writer, step, run)

    def _delete_older(self, reader: ClusterReader, step: Step[Params], run: StepContext) -> None:
        """Apply `keep`. What cannot be deleted now is left to the next run."""
        path = reader.local_path(step.params.file)
        store = DirectoryStore(path.parent)
        with suppress(BackupError, OSError):
            if record := read_record(path):
                delete_expired(store, pruning.expired(store, record, step.params.keep, self.clock.wall(), ()), run)

    def _take_and_encrypt(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        if not facts.intact:
            run.guard()
            with _removing_from_host_on_error(writer, step):
                self._take(writer, step, run)
        if facts.pending_recipients:
            run.guard()
            _encrypt(writer, step, tuple(facts.pending_recipients))

    def _take(self, writer: ClusterWriter, step: Step[Params], run: StepContext) -> None:
        remote_path = _remote_path(step)
        ssh = writer.host(step.node)
        etcd_host = parse_host(step.node, writer.ask(step.node, ETCD_HOST))
        _save_on_host(writer, step, etcd_host, remote_path)
        taken_at = self.clock.wall()

        # The download is not compared with the host's file: `examine` verifies the snapshot's own checksum.
        # A checksum on the host would read the file again, which slows down etcd's other clients.
        local_path = writer.download(
            step.node, remote_path, step.params.file, timeout_s=DOWNLOAD_S, verify_checksum=False
        )
        try:
            snapshot = examine(local_path)
            api_server_host = find_api_server_host(writer, etcd_host, step.params.control_planes)
            check_keys(snapshot, step.node, api_server_host)
        except OrchestratorError:
            local_path.unlink(missing_ok=True)
            raise
        self._verified[local_path] = _file_version(local_path)

        record = build_record(writer, step, etcd_host, api_server_host, snapshot, taken_at, run.run_id)
        # The record comes last: with it, a resumed run would consider the step done, and leave the host's copy.
        if step.params.best_effort:
            _delete_from_host(writer, step.node, remote_path)
        else:
            ssh.run(["rm", "-f", "--", remote_path], timeout_s=30.0, repeatable=True)
        write_record(local_path, record)
        run.emit(
            "etcd.snapshot",
            file=str(local_path),
            size_bytes=snapshot.size_bytes,
            keys=snapshot.keys,
            revision=snapshot.revision,
        )


class DiscardSnapshot(Converge):
    """In an undo: delete the unencrypted snapshot that an interrupted `TakeSnapshot` has left on its host."""

    name = "etcd.discard"
    label = "delete the snapshot from the host"

    class Params(StepParams, frozen=True):
        path: str  # on the host

    class Facts(StepFacts, frozen=True, kw_only=True):
        has_leftovers: bool = False
        connection_error: str = ""  # why the host is unreachable

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        directory = step.params.path.rpartition("/")[0]
        try:
            leftovers = reader.ask(step.node, REMOVABLE_PATHS, directory, *_files_of(step.params.path))
        except HostError as err:
            return self.Facts(connection_error=str(err))
        return self.Facts(has_leftovers=bool(leftovers.strip()))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.connection_error:
            return left_on_host(step, step.params.path, facts.connection_error)
        return Needed(f"delete {step.params.path}") if facts.has_leftovers else Done("no snapshot is left")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        _delete_from_host(writer, step.node, step.params.path)


def discard_snapshot(run: str, plan: Plan, snapshot_step_id: str, undo_plan: Plan) -> tuple[Wave, ...]:
    """Return the waves to add to the undo of a run that stopped in this `TakeSnapshot` step."""
    [snapshot] = [step for step in plan.steps_of(TakeSnapshot.Params) if step.id == snapshot_step_id]
    tidied = {(step.node, step.params.plan) for step in undo_plan.steps_of(TidyHost.Params)}
    if (snapshot.node, snapshot.params.plan) in tidied:
        return ()
    typed_plan = plan.with_typed_params({name: kind.Params for name, kind in action_types().items()})
    params = DiscardSnapshot.Params(
        path=_remote_path(snapshot),
        lock_node=lock_node(typed_plan),  # a run that repairs etcd cannot rely on the API, and neither can its undo
        address=snapshot.params.address,
        provider=snapshot.params.provider,
    )
    build = PlanBuilder(undone_run=run)
    build.add(snapshot.node, params, timeout_s=120.0)
    return tuple(build.waves)


def _remote_path(step: Step[TakeSnapshot.Params]) -> str:
    name = step.params.file.rpartition("/")[2]
    return f"{plan_directory(step.params.plan)}/{name}"


@contextmanager
def _removing_from_host_on_error(writer: ClusterWriter, step: Step[TakeSnapshot.Params]) -> Iterator[None]:
    """Delete a failed snapshot, which can contain Secrets."""
    try:
        yield
    except HostUnreachable:
        raise
    except OrchestratorError, OSError:
        with suppress(OrchestratorError):  # report the first error
            _delete_from_host(writer, step.node, _remote_path(step))
        raise


def _delete_local_files(reader: ClusterReader, file: str) -> None:
    """Delete what a failed snapshot has left on this machine: it may be unencrypted, or fill the disk."""
    for name in (file, file + _ENCRYPTED_SUFFIX, record_name(file)):
        with suppress(OSError):
            reader.local_path(name).unlink()


def _files_of(path: str) -> tuple[str, str]:
    """Return the file that etcdctl writes, and the one that it then renames it to."""
    # Source: etcd, client/v3/snapshot/v3_snapshot.go.
    return f"{path}.part", path


def _delete_from_host(writer: ClusterWriter, node: str, path: str) -> None:
    for file in _files_of(path):  # in this order, because etcdctl may still be running
        run_command(writer, node, ["rm", "-f", "--", file], timeout_s=30.0)
    writer.host(node).run(["rmdir", "--", path.rpartition("/")[0]], timeout_s=30.0, repeatable=True)  # if it is empty


def _save_on_host(writer: ClusterWriter, step: Step[TakeSnapshot.Params], etcd_host: EtcdHost, path: str) -> None:
    is_systemd_service = etcd_host.service is not None
    if is_systemd_service and "etcdctl" not in etcd_host.tools:
        raise Refused(f"{step.node} has no etcdctl", remedy=etcd_host.install_hint("etcdctl"))

    # Any member of an external etcd may serve the snapshot, so allow for the largest.
    statuses = read_external_members(writer, step.node).statuses if etcd_host.uses_external_etcd else [etcd_host.status]
    largest_bytes = max((status.db_size_bytes for status in statuses if status), default=0)
    needed_bytes = int(_SPACE_FACTOR * largest_bytes)

    cpu_quota = "" if step.params.reason == "pre-restore" else _CPU_QUOTA  # before a restore, speed matters more
    timeout_s = step.timeout_s or DOWNLOAD_S
    argv = invocation(_SAVE, file=path, timeout=f"{timeout_s:.0f}s", needed=str(needed_bytes), share=cpu_quota)
    remedy = f"check that etcd is running on {step.node} and that {STATE} has free space"
    run_command(writer, step.node, argv, timeout_s=timeout_s, remedy=remedy)


def _encrypt(reader: ClusterReader, step: Step[TakeSnapshot.Params], recipients: tuple[str, ...]) -> None:
    """Replace a snapshot with its encrypted form. The plain file is deleted last, so that this can be repeated."""
    path, record = staged_snapshot(reader, step.params.file)
    target = path.with_name(path.name + _ENCRYPTED_SUFFIX)
    target.unlink(missing_ok=True)
    packed = pack(path, target, level=3, recipients=recipients, sha256=record.sha256)
    data = msgspec.structs.replace(packed, file=target.name)
    write_record(path, msgspec.structs.replace(record, data=data, recipients=recipients))
    if step.params.reason == "pre-restore":
        # The run compares it with the restored state, then deletes its staged files.
        staged = reader.local_path(f"{STAGING}/{step.params.file}")
        staged.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        path.replace(staged)
    else:
        path.unlink()


def _file_version(path: Path) -> tuple[int, ...]:
    """Return numbers that change when a file is written or replaced."""
    status = path.stat()
    return status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def recorded_hosts(
    app: Connection, hosts: Mapping[str, EtcdHost], unreached: Iterable[str] = ()
) -> tuple[RecordedHost, ...]:
    """Return the hosts' addresses for a snapshot's record. Empty for stacked etcd, whose member list has them."""
    if any(host.stacked for host in hosts.values()):
        return ()
    known = {}
    for host in saved_hosts(app).values():
        if destination_of(host):  # its provider ID contains an SSH destination, so it needs no address
            known[host.name] = RecordedHost(host.name, address="", provider=host.provider_id)
    for name, (address, provider_id) in app.machines.locations().items():  # current locations override saved ones
        known[name] = RecordedHost(name, address, provider_id)
    return tuple(known[name] for name in (*hosts, *unreached) if name in known)
