"""Prepare a rebuild: read the snapshot and the recovery set, check the new machines, and build the plan.

A rebuild (`etcd restore --onto`) recreates a lost control plane on new machines with the old names and addresses.

A recovery set is an encrypted archive of a control plane node's certificates, manifests and settings. A snapshot's
record is the .json file next to it, which describes its cluster.
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from orchestrator import suggest
from orchestrator.accepting import accepted_names
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.kubeadm import cluster_name
from orchestrator.commands.etcd.rebuild import plan as planner
from orchestrator.commands.etcd.rebuild.encryption import require_keys_in_set
from orchestrator.commands.etcd.rebuild.facts import MACHINE_STATE, machine_problems, parse_machine
from orchestrator.commands.etcd.rebuild.steps import RestoreMemberData, UploadFiles, is_plain
from orchestrator.commands.etcd.restore.command import PreparedPlan
from orchestrator.commands.etcd.restore.plan import LARGE_REVISION_BUMP, initial_cluster
from orchestrator.commands.etcd.restore.staging import cleared_after_error
from orchestrator.commands.etcd.restore.summary import rebuild_summary
from orchestrator.engine import runs
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError, ApiUnreachable, BadUsage, OrchestratorError, Refused, SnapshotInvalid
from orchestrator.kube.model import Node
from orchestrator.maintenance.backup_store import records
from orchestrator.maintenance.backup_store.catalogue import StoredSnapshot
from orchestrator.maintenance.backup_store.encryption import decrypt_to_memory
from orchestrator.maintenance.backup_store.records import Record
from orchestrator.maintenance.backups import recovery_archive
from orchestrator.maintenance.backups.decryption import check as decryption
from orchestrator.maintenance.backups.recovery_archive import RecoverySet
from orchestrator.maintenance.backups.recovery_set import (
    DEFAULT_PKI,
    KUBELET_FILES,
    NewMember,
    kubelet_unit_warning,
    provider_id_for,
)
from orchestrator.maintenance.backups.repository import Repository, default_directory
from orchestrator.maintenance.backups.snapshot_steps import STAGING, read_record
from orchestrator.maintenance.components.static_pod_steps import ControlPlane
from orchestrator.maintenance.etcd import restore_tool
from orchestrator.maintenance.snapshot_format.snapshot import Snapshot, examine
from orchestrator.output.text import count

#: The limit for decrypting a snapshot whose size is not recorded.
_MAX_SNAPSHOT_BYTES = recovery_archive.LIMIT_BYTES * 16
_OTHER_CA = (
    "the recovery set has a different CA than your kubeconfig. If it predates a CA replacement, the rebuild brings "
    "the old CA back: workers will have to join again, and you will need the set's admin.conf"
)


@dataclass(frozen=True, slots=True)
class _LocalFile:
    """A file on this machine that the user passed, or that was downloaded for this rebuild."""

    path: Path
    downloaded: bool

    @classmethod
    def in_staging(cls, name: str) -> _LocalFile:
        return cls(default_directory() / STAGING / name, downloaded=True)

    @property
    def name_in_plan(self) -> str:
        """Steps find a download relative to the snapshot directory, and any other file by its absolute path."""
        return f"{STAGING}/{self.path.name}" if self.downloaded else str(self.path)


@dataclass(frozen=True, slots=True)
class _LocalSnapshot:
    """A verified snapshot on this machine, possibly still compressed and encrypted."""

    file: _LocalFile
    display_name: str
    record: Record | None
    metadata: Snapshot  # read from the file: its revision, members, size and so on


@dataclass(frozen=True, slots=True)
class _Backup:
    """What the control plane is rebuilt from."""

    snapshot: _LocalSnapshot
    recovery_file: _LocalFile
    recovery: RecoverySet
    identities: tuple[Path, ...]  # the keys that decrypt both files
    has_checksum: bool  # the snapshot ends with one


def prepare(
    app: Connection,
    repository: Repository,
    snapshot_name: str,
    onto: Sequence[str],
    recovery_set: Path | None,
    say: Callable[[str], None],
    *,
    accept: Collection[str] = (),
) -> PreparedPlan:
    """Run all safety checks, and build the plan. No decrypted file is written to this machine's disk.

    `onto` are the node names of the new machines. Without `recovery_set`, the set next to the snapshot is used.
    """
    accept = accepted_names(accept, (decryption.ACCEPT,))
    plan_name = runs.new_id(planner.KIND, app.clock.wall())
    with cleared_after_error(plan_name):
        _refuse_if_api_is_up(app, say)
        say("Verifying the snapshot and the recovery set")
        backup = _read_backup(repository, snapshot_name, recovery_set, plan_name)
        snapshot = backup.snapshot
        members = _members(snapshot, onto)
        control_planes = [_control_plane(member, backup.recovery) for member in members]
        warnings = _check_backup(app, backup, members, accept)

        app.machines.add_nodes([Node.at(p.name, p.address, p.provider_id) for p in control_planes])
        say(f"Checking {count(len(members), 'machine')}")
        _check_machines(app, backup.recovery, snapshot, members, plan_name)

        plan = _build_plan(plan_name, backup, control_planes)
        summary = rebuild_summary(plan, snapshot.display_name, snapshot.record, accepted=accept, now=app.clock.wall())
        return PreparedPlan(plan_name, plan, warnings, summary)


def _build_plan(plan_name: str, backup: _Backup, control_planes: Sequence[ControlPlane]) -> Plan:
    snapshot = backup.snapshot
    upload_params = UploadFiles.Params(
        plan=plan_name,
        cluster_name=snapshot.record.cluster if snapshot.record else cluster_name(backup.recovery.info.configuration),
        recovery_set_file=backup.recovery_file.name_in_plan,
        snapshot=snapshot.file.name_in_plan,
        identities=tuple(str(path) for path in backup.identities),
        members=tuple((host.member, host.peer_url, host.address) for host in control_planes),
        size_bytes=snapshot.metadata.size_bytes,
    )
    restore_params = RestoreMemberData.Params(
        initial_cluster=initial_cluster(control_planes),
        token=f"rebuilt-{secrets.token_hex(8)}",
        bump=LARGE_REVISION_BUMP,  # to exceed any revision that clients have seen
        trailer=backup.has_checksum,
    )
    revision = snapshot.metadata.revision + LARGE_REVISION_BUMP
    return planner.rebuild(
        control_planes, upload_params, restore_params, snapshot=snapshot.display_name, revision=revision
    )


def _refuse_if_api_is_up(app: Connection, say: Callable[[str], None]) -> None:
    say("Checking that the API is down")
    try:
        nodes = app.read_client.nodes()
    except ApiUnreachable:
        return
    except ApiError as err:
        raise Refused(
            f"an API server responds ({err}), and --onto is only for a control plane that is gone",
            remedy=suggest.orchestrator("etcd status"),
        ) from err
    raise Refused(
        f"the API is up and lists {count(len(nodes), 'node')}, and --onto is only for a control plane that is gone",
        remedy="to restore the cluster's state, remove --onto\n"
        f"to replace a lost control plane node: {suggest.orchestrator('node add HOST --role control-plane')}",
    )


# ---- the snapshot and the recovery set --------------------------------------------------------------------------


def _read_backup(repository: Repository, snapshot_name: str, recovery_set: Path | None, plan_name: str) -> _Backup:
    identities = tuple(path.expanduser().absolute() for path in repository.identities)
    snapshot = _read_snapshot(repository, snapshot_name, plan_name, identities)
    _require_kubeadm_etcd(snapshot)
    recovery_file = _locate_recovery_set(repository, recovery_set, snapshot, plan_name)
    recovery = _read_recovery_set(recovery_file.path, identities)
    return _Backup(snapshot, recovery_file, recovery, identities, has_checksum=repository.expects_checksum_trailer)


def _read_snapshot(repository: Repository, wanted: str, plan_name: str, identities: Sequence[Path]) -> _LocalSnapshot:
    """Verify the snapshot. Download it first, unless `wanted` is a local file."""
    given = Path(wanted)
    if given.is_file():
        record = read_record(given)
        display_name = given.name
        file = _LocalFile(given.absolute(), downloaded=False)
    elif "/" in wanted:
        raise BadUsage(
            f"no such file: {wanted}", remedy=f"pass a file, or a name from `{suggest.orchestrator('etcd list')}`"
        )
    else:
        copy = repository.find(wanted)
        record = copy.record
        display_name = copy.record.name
        file = _download_snapshot(repository, copy, plan_name)
    with _decrypted(file.path, record, identities) as plain:
        metadata = examine(plain, has_checksum=repository.expects_checksum_trailer)
    if record and record.sha256 != metadata.sha256:
        raise SnapshotInvalid(f"{wanted} differs from its record", remedy="use another snapshot")
    return _LocalSnapshot(file, display_name, record, metadata)


def _download_snapshot(repository: Repository, copy: StoredSnapshot, plan_name: str) -> _LocalFile:
    if copy.problem:
        raise SnapshotInvalid(
            f"{copy.url}: {copy.problem}", remedy=f"use another snapshot: {suggest.orchestrator('etcd list')}"
        )
    _, packing_suffix = records.split_name(copy.record.data.file)  # such as .zst.age
    file = _LocalFile.in_staging(f"{plan_name}{records.DATA_SUFFIX}{packing_suffix}")
    file.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    repository.fetch(copy.url, copy.record.data, file.path)
    return file


@contextmanager
def _decrypted(stored: Path, record: Record | None, identities: Sequence[Path]) -> Iterator[Path]:
    """Yield the path of a stored snapshot, or of a decrypted copy in memory."""
    if is_plain(stored):
        yield stored
        return
    limit = record.size_bytes if record else _MAX_SNAPSHOT_BYTES
    with decrypt_to_memory(stored, identities, limit) as memory:
        yield Path(f"/dev/fd/{memory.fileno()}")


def _require_kubeadm_etcd(snapshot: _LocalSnapshot) -> None:
    is_service_or_external = bool(snapshot.record and snapshot.record.hosts)
    if is_service_or_external:
        raise Refused(
            f"--onto only rebuilds kubeadm's etcd, but {snapshot.display_name} is from a service or an external etcd",
            remedy="set up the hosts with their old addresses, certificates and units; then restore without --onto",
        )


def _locate_recovery_set(
    repository: Repository, given: Path | None, snapshot: _LocalSnapshot, plan_name: str
) -> _LocalFile:
    """Return the file of --recovery-set, or else the one next to the snapshot. Download that one if necessary."""
    if given is not None:
        return _LocalFile(given.expanduser().absolute(), downloaded=False)
    record = snapshot.record
    if record is None or record.recovery is None:
        raise BadUsage(
            f"there is no recovery set next to {snapshot.display_name}",
            remedy="pass one with --recovery-set FILE. `etcd backup` only stores one if you give it a --recipient",
        )
    if not snapshot.file.downloaded:
        return _LocalFile(snapshot.file.path.with_name(record.recovery.file), downloaded=False)
    file = _LocalFile.in_staging(f"{plan_name}{records.RECOVERY_SUFFIX}.zst.age")
    repository.fetch(repository.find(record.name).url, record.recovery, file.path)
    return file


def _read_recovery_set(path: Path, identities: Sequence[Path]) -> RecoverySet:
    if not path.is_file():
        raise BadUsage(f"no such file: {path}", remedy="pass the set with --recovery-set NAME.recovery.tar.zst.age")
    with decrypt_to_memory(path, identities, recovery_archive.LIMIT_BYTES) as memory:
        return recovery_archive.read(memory, path.name)


def _members(snapshot: _LocalSnapshot, onto: Sequence[str]) -> tuple[NewMember, ...]:
    """Return the members to rebuild, with their names and addresses in the snapshot."""
    known = {member.name: member for member in snapshot.metadata.members if member.peer_urls}
    for name in onto:
        if name not in known:
            raise BadUsage(
                f'invalid --onto "{name}": the snapshot has no etcd member with that name',
                remedy=f"new machines need the old names: {', '.join(sorted(known))}",
            )
    peer_urls = {name: known[name].peer_urls[0] for name in onto}
    return tuple(NewMember(name, url, urlsplit(url).hostname or "") for name, url in peer_urls.items())


def _control_plane(member: NewMember, recovery: RecoverySet) -> ControlPlane:
    return ControlPlane(
        name=member.name,
        member=member.name,
        peer_url=member.peer_url,
        data_dir=recovery.info.etcd_data_dir,
        address=member.address,
        provider_id=provider_id_for(recovery.info, member.name),
    )


# ---- safety checks ----------------------------------------------------------------------------------------------


def _check_backup(
    app: Connection, backup: _Backup, members: Sequence[NewMember], accept: Collection[str]
) -> tuple[str, ...]:
    """Refuse a recovery set that does not fit the snapshot or the new members. Return the warnings."""
    snapshot = backup.snapshot
    recovery = backup.recovery
    _refuse_different_cas(recovery, snapshot.record)
    warnings = list(_warnings(snapshot, recovery, members))
    kubeconfig_ca = app.session.ca_sha256
    if kubeconfig_ca and kubeconfig_ca != _ca_digest(recovery):
        warnings.append(_OTHER_CA)
    if decryption.ACCEPT not in accept:
        with _decrypted(snapshot.file.path, snapshot.record, backup.identities) as path:
            kms_warnings = require_keys_in_set(recovery, path, has_checksum=backup.has_checksum)
        warnings += kms_warnings
    _check_files_can_be_rewritten(recovery, members)
    return tuple(warnings)


def _ca_digest(recovery: RecoverySet) -> str:
    return hashlib.sha256(recovery.files[f"{DEFAULT_PKI}/ca.crt"].content).hexdigest()


def _refuse_different_cas(recovery: RecoverySet, record: Record | None) -> None:
    ca = _ca_digest(recovery)
    if record and record.ca_sha256 and record.ca_sha256 != ca:
        raise Refused(
            f"the snapshot and the recovery set have different CAs: {record.ca_sha256[:16]}… and {ca[:16]}…",
            remedy="use the recovery set that is stored next to the snapshot",
        )


def _check_files_can_be_rewritten(recovery: RecoverySet, members: Sequence[NewMember]) -> None:
    """Pack each node's files as the run will, so that an error comes before any change."""
    any_manifest_dir = "/tmp"  # noqa: S108  only a path inside the archive, which is discarded
    for member in members:
        recovery_archive.pack_for_node(recovery, member, members, any_manifest_dir)


def _check_machines(
    app: Connection, recovery: RecoverySet, snapshot: _LocalSnapshot, members: Sequence[NewMember], plan_name: str
) -> None:
    """Refuse if a machine is in use, or does not match the recovery set."""
    data_dir = recovery.info.etcd_data_dir
    reader = app.reader
    machines = run_all(
        [member.name for member in members],
        lambda node: parse_machine(node, reader.ask(node, MACHINE_STATE, plan_name, data_dir, recovery.info.port)),
    )
    problems = []
    for member in members:
        found = machine_problems(machines[member.name], recovery.info, member, snapshot.metadata.storage)
        problems += [f"{member.name}: {problem}" for problem in found]
    if problems:
        raise Refused(
            "\n".join(problems),
            remedy="use fresh machines with the old names, addresses and versions\n"
            "to clean a former node, run `kubeadm reset` on it; to undo an earlier rebuild: "
            f"{suggest.orchestrator('undo RUN')}",
        )
    if not recovery.info.restore_tool:  # the set has no binary that restores snapshots, so etcd's image needs one
        image = recovery.info.manifests["etcd"].image
        run_all(list(machines), lambda node: restore_tool.require_for_image(reader, node, image))


def _warnings(snapshot: _LocalSnapshot, recovery: RecoverySet, members: Sequence[NewMember]) -> tuple[str, ...]:
    names = {member.name for member in members}
    warnings = [f"all control plane nodes get the manifests and settings of {recovery.info.node}"]
    warnings += [
        f"{member.name} is not rebuilt, but has a Node object: join it later, or run "
        f"`{suggest.kubectl('delete node', member.name)}`"
        for member in snapshot.metadata.members
        if member.name not in names
    ]
    default_kubelet_config = KUBELET_FILES[0]
    if recovery.info.kubelet_config != default_kubelet_config:
        warnings.append(kubelet_unit_warning(recovery.info))
    if snapshot.record is None:
        warnings.append("the snapshot has no record (.json) next to it, so it may not match the recovery set")
    warnings += [f"the snapshot contains an alarm, which the rebuild clears: {a}" for a in snapshot.metadata.alarms]
    return tuple(warnings)


# ---- after a failure --------------------------------------------------------------------------------------------


def describe_progress(app: Connection, plan: Plan) -> tuple[str, ...]:
    """Describe the progress on each machine. An unreachable machine is left out, because the error reports it."""
    lines = []
    for step in plan.steps_of(UploadFiles.Params):
        with suppress(OrchestratorError):
            host = parse_machine(
                step.node, app.reader.ask(step.node, MACHINE_STATE, step.params.plan, step.params.data_dir)
            )
            done = (
                ("files installed", host.files_installed),
                ("etcd's data restored", host.has_member_dir),
                ("kubelet running", host.kubelet_runs),
            )
            parts = [text for text, is_done in done if is_done] + [f"{name} running" for name in host.processes]
            lines.append(f"{step.node}: {', '.join(parts) or 'nothing done'}")
    return tuple(lines)
