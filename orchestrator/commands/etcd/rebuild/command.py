"""Prepare a rebuild: read the snapshot and the recovery set, check the new machines, and build the plan.

A recovery set is an encrypted archive of a control plane node's certificates, manifests and settings. A snapshot's
record is the .json file next to it, which describes its cluster. `trailer` says whether a snapshot ends with its
checksum.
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
from orchestrator.commands.etcd.rebuild.facts import REBUILD, machine_problems, parse_machine
from orchestrator.commands.etcd.rebuild.steps import BringFiles, RestoreMemberData, is_plain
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
from orchestrator.maintenance.backup_store.encryption import decrypt_to_memory
from orchestrator.maintenance.backup_store.records import Record
from orchestrator.maintenance.backups import recovery_archive
from orchestrator.maintenance.backups.decryption import check as decryption
from orchestrator.maintenance.backups.recovery_archive import RecoverySet
from orchestrator.maintenance.backups.recovery_set import KUBELET, PKI, NewMember, kubelet_unit_warning, provider_id_for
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
class _LocalSnapshot:
    """A verified snapshot on this machine, as it is stored."""

    file: str  # its path, relative to `default_directory()` or absolute
    display_name: str
    record: Record | None
    snapshot: Snapshot


def prepare(
    app: Connection,
    repository: Repository,
    snapshot: str,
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
        identities = tuple(path.expanduser().absolute() for path in repository.identities)
        source = _read_snapshot(repository, snapshot, plan_name, identities)
        recovery_file, recovery = _read_recovery_set(repository, recovery_set, source, plan_name, identities)
        members = _members(source, onto)
        control_planes = [_control_plane(member, recovery) for member in members]
        _refuse_different_cas(recovery, source.record)
        warnings = _warnings(source, recovery, members)
        kubeconfig_ca = app.session.ca_sha256
        if kubeconfig_ca and kubeconfig_ca != _ca_digest(recovery):
            warnings += (_OTHER_CA,)
        if decryption.ACCEPT not in accept:
            with _decrypted(default_directory() / source.file, source.record, identities) as path:
                warnings += require_keys_in_set(recovery, path, trailer=repository.trailer)
        _check_files_can_be_rewritten(recovery, members)
        app.machines.add_nodes([Node.at(p.name, p.address, p.provider) for p in control_planes])
        say(f"Checking {count(len(members), 'machine')}")
        _check_machines(app, recovery, source, members, plan_name)
        upload = BringFiles.Params(
            plan=plan_name,
            cluster_name=source.record.cluster if source.record else cluster_name(recovery.info.configuration),
            set=recovery_file,
            snapshot=source.file,
            identities=tuple(str(path) for path in identities),
            members=tuple((member.name, member.peer, member.address) for member in members),
            size_bytes=source.snapshot.size_bytes,
        )
        token = f"rebuilt-{secrets.token_hex(8)}"
        # The revision is raised by `LARGE_REVISION_BUMP`, to exceed any that clients have seen.
        data = RestoreMemberData.Params(
            cluster=initial_cluster(control_planes), token=token, bump=LARGE_REVISION_BUMP, trailer=repository.trailer
        )
        plan = planner.rebuild(
            control_planes,
            upload,
            data,
            snapshot=source.display_name,
            revision=source.snapshot.revision + LARGE_REVISION_BUMP,
        )
        summary = rebuild_summary(plan, source.display_name, source.record, accepted=accept, now=app.clock.wall())
        return PreparedPlan(plan_name, plan, warnings, summary)


def _refuse_if_api_is_up(app: Connection, say: Callable[[str], None]) -> None:
    say("Checking that the API is down")
    try:
        nodes = app.read_only.nodes()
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


def _read_snapshot(repository: Repository, wanted: str, plan_name: str, identities: Sequence[Path]) -> _LocalSnapshot:
    """Verify the snapshot. Download it first if it is at a destination."""
    path = Path(wanted)
    if "/" in wanted or path.is_file():
        if not path.is_file():
            raise BadUsage(
                f"no such file: {wanted}", remedy=f"pass a file, or a name from `{suggest.orchestrator('etcd list')}`"
            )
        record = read_record(path)
        stored = path.absolute()
        display_name = path.name
        file = str(stored)
    else:
        found = repository.find(wanted)
        if found.problem:
            raise SnapshotInvalid(
                f"{found.url}: {found.problem}", remedy=f"use another snapshot: {suggest.orchestrator('etcd list')}"
            )
        record = found.record
        display_name = found.record.name
        _, ending = records.split_name(record.data.file)
        file = f"{STAGING}/{plan_name}{records.DATA}{ending}"
        stored = default_directory() / file
        stored.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        repository.fetch(found.url, record.data, stored)
    with _decrypted(stored, record, identities) as plain:
        snapshot = examine(plain, trailer=repository.trailer)
    if record and record.sha256 != snapshot.sha256:
        raise SnapshotInvalid(f"{wanted} differs from its record", remedy="use another snapshot")
    return _LocalSnapshot(file, display_name, record, snapshot)


@contextmanager
def _decrypted(stored: Path, record: Record | None, identities: Sequence[Path]) -> Iterator[Path]:
    """Yield the path of a stored snapshot, or of a decrypted copy in memory."""
    if is_plain(stored):
        yield stored
        return
    limit = record.size_bytes if record else _MAX_SNAPSHOT_BYTES
    with decrypt_to_memory(stored, identities, limit) as memory:
        yield Path(f"/dev/fd/{memory.fileno()}")


def _read_recovery_set(
    repository: Repository, given: Path | None, source: _LocalSnapshot, plan_name: str, identities: Sequence[Path]
) -> tuple[str, RecoverySet]:
    """Return the recovery set, and its file on this machine. Download it first if it is at a destination."""
    record = source.record
    is_service_or_external = bool(record and record.hosts)
    if is_service_or_external:
        raise Refused(
            f"--onto only rebuilds kubeadm's etcd, but {source.display_name} is from a service or an external etcd",
            remedy="set up the hosts with their old addresses, certificates and units; then restore without --onto",
        )
    if given is not None:
        stored = given.expanduser().absolute()
        file = str(stored)
    elif record is None or record.recovery is None:
        raise BadUsage(
            f"there is no recovery set next to {source.display_name}",
            remedy="pass one with --recovery-set FILE. `etcd backup` only stores one if you give it a --recipient",
        )
    elif Path(source.file).is_absolute():  # the snapshot was passed as a file, not downloaded
        stored = Path(source.file).with_name(record.recovery.file)
        file = str(stored)
    else:
        file = f"{STAGING}/{plan_name}{records.RECOVERY}.zst.age"
        stored = default_directory() / file
        repository.fetch(repository.find(record.name).url, record.recovery, stored)
    if not stored.is_file():
        raise BadUsage(f"no such file: {stored}", remedy="pass the set with --recovery-set NAME.recovery.tar.zst.age")
    with decrypt_to_memory(stored, identities, recovery_archive.LIMIT_BYTES) as memory:
        return file, recovery_archive.read(memory, stored.name)


def _members(source: _LocalSnapshot, onto: Sequence[str]) -> tuple[NewMember, ...]:
    """Return the members to rebuild, with their names and addresses in the snapshot."""
    known = {member.name: member for member in source.snapshot.members if member.peer_urls}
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
        peer=member.peer,
        data=recovery.info.data,
        address=member.address,
        provider=provider_id_for(recovery.info, member.name),
    )


# ---- safety checks ----------------------------------------------------------------------------------------------


def _ca_digest(recovery: RecoverySet) -> str:
    return hashlib.sha256(recovery.files[f"{PKI}/ca.crt"].content).hexdigest()


def _refuse_different_cas(recovery: RecoverySet, record: Record | None) -> None:
    ca = _ca_digest(recovery)
    if record and record.ca_sha256 and record.ca_sha256 != ca:
        raise Refused(
            f"the snapshot and the recovery set have different CAs: {record.ca_sha256[:16]}… and {ca[:16]}…",
            remedy="use the recovery set that is stored next to the snapshot",
        )


def _check_files_can_be_rewritten(recovery: RecoverySet, members: Sequence[NewMember]) -> None:
    """Pack each node's files as the run will, so that an error comes before any change."""
    for member in members:
        recovery_archive.pack_for_node(recovery, member, members, aside="/tmp")  # noqa: S108


def _check_machines(
    app: Connection, recovery: RecoverySet, source: _LocalSnapshot, members: Sequence[NewMember], plan: str
) -> None:
    """Refuse if a machine is in use, or does not match the recovery set."""
    data = recovery.info.data
    reader = app.reader
    machines = run_all(
        [member.name for member in members],
        lambda node: parse_machine(node, reader.ask(node, REBUILD, plan, data, recovery.info.port)),
    )
    problems = []
    for member in members:
        found = machine_problems(machines[member.name], recovery.info, member, source.snapshot.storage)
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


def _warnings(source: _LocalSnapshot, recovery: RecoverySet, members: Sequence[NewMember]) -> tuple[str, ...]:
    names = {member.name for member in members}
    warnings = [f"all control plane nodes get the manifests and settings of {recovery.info.node}"]
    warnings += [
        f"{member.name} is not rebuilt, but has a Node object: join it later, or run "
        f"`{suggest.kubectl('delete node', member.name)}`"
        for member in source.snapshot.members
        if member.name not in names
    ]
    default_kubelet_config = KUBELET[0]
    if recovery.info.kubelet_config != default_kubelet_config:
        warnings.append(kubelet_unit_warning(recovery.info))
    if source.record is None:
        warnings.append("the snapshot has no record (.json) next to it, so it may not match the recovery set")
    warnings += [f"the snapshot contains an alarm, which the rebuild clears: {a}" for a in source.snapshot.alarms]
    return tuple(warnings)


# ---- after a failure --------------------------------------------------------------------------------------------


def describe_progress(app: Connection, plan: Plan) -> tuple[str, ...]:
    """Describe the progress on each machine. An unreachable machine is left out, because the error reports it."""
    lines = []
    for step in plan.steps_of(BringFiles.Params):
        with suppress(OrchestratorError):
            host = parse_machine(step.node, app.reader.ask(step.node, REBUILD, step.params.plan, step.params.data))
            done = (
                ("files installed", host.files_installed),
                ("etcd's data restored", host.has_member_dir),
                ("kubelet running", host.kubelet_runs),
            )
            parts = [text for text, is_done in done if is_done] + [f"{name} running" for name in host.processes]
            lines.append(f"{step.node}: {', '.join(parts) or 'nothing done'}")
    return tuple(lines)
