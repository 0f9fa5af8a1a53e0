"""The safety checks before a control plane is rebuilt on new machines.

A recovery set is an encrypted archive of a control plane node's certificates, manifests and settings. A snapshot's
record is the .json file next to it, which describes its cluster.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence

from orchestrator.cluster.connection import Connection
from orchestrator.commands.etcd.rebuild.encryption import key_findings
from orchestrator.commands.etcd.rebuild.facts import MACHINE_STATE, machine_problems, parse_machine
from orchestrator.commands.etcd.rebuild.source import LocalSnapshot, RebuildSource
from orchestrator.engine.parallel import run_all
from orchestrator.errors import ApiError, ApiUnreachable
from orchestrator.maintenance.backups import recovery_archive
from orchestrator.maintenance.backups.decryption.facts import StoredObjects
from orchestrator.maintenance.backups.recovery_archive import RecoverySet
from orchestrator.maintenance.backups.recovery_set import (
    DEFAULT_PKI,
    KUBELET_FILES,
    NewMember,
    kubelet_unit_warning,
    second_address_findings,
)
from orchestrator.maintenance.etcd import restore_tool
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.output.text import count

API_IS_UP = Check("ApiIsUp", Severity.FORBIDDEN, "an API server responds, so the control plane needs no rebuild")
OTHER_RECOVERY_SET = Check(
    "OtherRecoverySet", Severity.FORBIDDEN, "the snapshot and the recovery set have different CAs"
)
UNSUITABLE_MACHINE = Check(
    "UnsuitableMachine",
    Severity.FORBIDDEN,
    "a machine of `--onto` is in use, or lacks the old node's name, address or software",
)

_OTHER_CA = (
    "the recovery set has a different CA than your kubeconfig. If it predates a CA replacement, the rebuild brings "
    "the old CA back: workers will have to join again, and you will need the set's admin.conf"
)


def running_api_findings(app: Connection) -> Iterator[Finding]:
    """Check that no API server responds."""
    try:
        nodes = app.read_client.nodes()
    except ApiUnreachable:
        return
    except ApiError as err:
        text = f"an API server responds ({err}), and --onto is only for a control plane that is gone"
        yield API_IS_UP.finding(CLUSTER, text, suggest.orchestrator("etcd status"))
        return
    yield API_IS_UP.finding(
        CLUSTER,
        f"the API is up and lists {count(len(nodes), 'node')}, and --onto is only for a control plane that is gone",
        "to restore the cluster's state, remove --onto\n"
        f"to replace a lost control plane node: {suggest.orchestrator('node add HOST --role control-plane')}",
    )


def backup_findings(
    backup: RebuildSource, members: Sequence[NewMember], stored_objects: Sequence[StoredObjects] | None
) -> Iterator[Finding]:
    """Check that the recovery set fits the snapshot and the new members. Without `stored_objects`, ignore its keys."""
    recovery = backup.recovery
    record = backup.snapshot.record
    ca = _ca_digest(recovery)
    if record and record.ca_sha256 and record.ca_sha256 != ca:
        yield OTHER_RECOVERY_SET.finding(
            CLUSTER,
            f"the snapshot and the recovery set have different CAs: {record.ca_sha256[:16]}… and {ca[:16]}…",
            "use a snapshot and a recovery set from the same backup",
        )
        return  # the files of the wrong set do not matter
    if stored_objects is not None:
        yield from key_findings(recovery, stored_objects)
    for member in members:
        yield from _rewrite_findings(recovery, member, members)


def _ca_digest(recovery: RecoverySet) -> str:
    return hashlib.sha256(recovery.files[f"{DEFAULT_PKI}/ca.crt"].content).hexdigest()


def backup_warnings(app: Connection, backup: RebuildSource, members: Sequence[NewMember]) -> tuple[str, ...]:
    """Return what the operator should know about the snapshot and the recovery set."""
    snapshot = backup.snapshot
    recovery = backup.recovery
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
    kubeconfig_ca = app.session.ca_sha256
    if kubeconfig_ca and kubeconfig_ca != _ca_digest(recovery):
        warnings.append(_OTHER_CA)
    return tuple(warnings)


def _rewrite_findings(recovery: RecoverySet, member: NewMember, members: Sequence[NewMember]) -> list[Finding]:
    """Check that the set's files can be adapted to a node."""
    findings: list[Finding] = []
    for path, file in recovery.files.items():
        if recovery_archive.is_adapted_to_node(path, recovery):
            findings += second_address_findings(path, file.content.decode(), recovery.info, member)
    if not findings:  # pack the files as the run will, so that any other error also comes before a change
        any_manifest_dir = "/tmp"  # noqa: S108  only a path inside the archive, which is discarded
        recovery_archive.pack_for_node(recovery, member, members, any_manifest_dir)
    return findings


def machine_findings(
    app: Connection, recovery: RecoverySet, snapshot: LocalSnapshot, members: Sequence[NewMember], plan_name: str
) -> Iterator[Finding]:
    """Check that no machine is in use, and that each matches the recovery set."""
    data_dir = recovery.info.etcd_data_dir
    reader = app.reader
    machines = run_all(
        [member.name for member in members],
        lambda node: parse_machine(node, reader.ask(node, MACHINE_STATE, plan_name, data_dir, recovery.info.port)),
    )
    remedy = (
        "use fresh machines with the old names, addresses and versions\n"
        "to clean a former node, run `kubeadm reset` on it; to undo an earlier rebuild: "
        f"{suggest.orchestrator('undo RUN')}"
    )
    suitable = []
    for member in members:
        if problems := machine_problems(machines[member.name], recovery.info, member, snapshot.metadata.data_version):
            yield UNSUITABLE_MACHINE.finding(member.name, "; ".join(problems), remedy)
        else:
            suitable.append(member.name)
    if not recovery.info.restore_tool:  # the set has no binary that restores snapshots, so etcd's image needs one
        image = recovery.info.manifests["etcd"].image
        for findings in run_all(suitable, lambda node: restore_tool.image_findings(reader, node, image)).values():
            yield from findings
