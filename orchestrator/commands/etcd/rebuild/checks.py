"""The safety checks before a control plane is rebuilt on new machines.

A recovery set is an encrypted archive of a control plane node's certificates, manifests and settings. A snapshot's
record is the .json file next to it, which describes its cluster.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Sequence

from orchestrator.cluster.connection import Connection
from orchestrator.commands.etcd.rebuild.encryption import require_keys_in_set
from orchestrator.commands.etcd.rebuild.facts import MACHINE_STATE, machine_problems, parse_machine
from orchestrator.commands.etcd.rebuild.source import LocalSnapshot, RebuildSource, open_decrypted
from orchestrator.engine.parallel import run_all
from orchestrator.errors import ApiError, ApiUnreachable, Refused
from orchestrator.maintenance.backups import recovery_archive
from orchestrator.maintenance.backups.decryption import check as decryption
from orchestrator.maintenance.backups.recovery_archive import RecoverySet
from orchestrator.maintenance.backups.recovery_set import DEFAULT_PKI, KUBELET_FILES, NewMember, kubelet_unit_warning
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.maintenance.etcd import restore_tool
from orchestrator.messages import suggest
from orchestrator.output.text import count

_OTHER_CA = (
    "the recovery set has a different CA than your kubeconfig. If it predates a CA replacement, the rebuild brings "
    "the old CA back: workers will have to join again, and you will need the set's admin.conf"
)


def refuse_if_api_is_up(app: Connection, say: Callable[[str], None]) -> None:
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


def check_backup(
    app: Connection, backup: RebuildSource, members: Sequence[NewMember], accept: Collection[str]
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
        with open_decrypted(snapshot.file.path, snapshot.record, backup.identities) as path:
            kms_warnings = require_keys_in_set(recovery, path, has_checksum=backup.has_checksum)
        warnings += kms_warnings
    _check_files_can_be_rewritten(recovery, members)
    return tuple(warnings)


def _refuse_different_cas(recovery: RecoverySet, record: Record | None) -> None:
    ca = _ca_digest(recovery)
    if record and record.ca_sha256 and record.ca_sha256 != ca:
        raise Refused(
            f"the snapshot and the recovery set have different CAs: {record.ca_sha256[:16]}… and {ca[:16]}…",
            remedy="use a snapshot and a recovery set from the same backup",
        )


def _ca_digest(recovery: RecoverySet) -> str:
    return hashlib.sha256(recovery.files[f"{DEFAULT_PKI}/ca.crt"].content).hexdigest()


def _warnings(snapshot: LocalSnapshot, recovery: RecoverySet, members: Sequence[NewMember]) -> tuple[str, ...]:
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


def _check_files_can_be_rewritten(recovery: RecoverySet, members: Sequence[NewMember]) -> None:
    """Pack each node's files as the run will, so that an error comes before any change."""
    any_manifest_dir = "/tmp"  # noqa: S108  only a path inside the archive, which is discarded
    for member in members:
        recovery_archive.pack_for_node(recovery, member, members, any_manifest_dir)


def check_machines(
    app: Connection, recovery: RecoverySet, snapshot: LocalSnapshot, members: Sequence[NewMember], plan_name: str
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
