"""Prepare a rebuild: read the snapshot and the recovery set, check the new machines, and build the plan.

A rebuild (`etcd restore --onto`) recreates a lost control plane on new machines with the old names and addresses.

A recovery set is an encrypted archive of a control plane node's certificates, manifests and settings. A snapshot's
record is the .json file next to it, which describes its cluster.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from orchestrator.accepting import accepted_names
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.kubeadm import cluster_name
from orchestrator.commands.etcd.rebuild import checks
from orchestrator.commands.etcd.rebuild import plan as planner
from orchestrator.commands.etcd.rebuild.encryption import kms_warnings, read_stored_objects
from orchestrator.commands.etcd.rebuild.facts import MACHINE_STATE, parse_machine
from orchestrator.commands.etcd.rebuild.source import LocalSnapshot, RebuildSource, read_backup
from orchestrator.commands.etcd.rebuild.steps import RestoreMemberData, UploadFiles
from orchestrator.commands.etcd.restore.command import PreparedPlan
from orchestrator.commands.etcd.restore.plan import LARGE_REVISION_BUMP, initial_cluster
from orchestrator.commands.etcd.restore.staging import cleared_after_error
from orchestrator.commands.etcd.restore.summary import rebuild_summary
from orchestrator.engine import runs
from orchestrator.engine.plan import Plan
from orchestrator.errors import BadUsage, OrchestratorError
from orchestrator.kube.model import Node
from orchestrator.maintenance.backups.decryption.check import UNDECRYPTABLE_DATA
from orchestrator.maintenance.backups.recovery_archive import RecoverySet
from orchestrator.maintenance.backups.recovery_set import NewMember, provider_id_for
from orchestrator.maintenance.backups.repository import Repository
from orchestrator.maintenance.kubeadm.components.static_pod_steps import ControlPlane
from orchestrator.maintenance.preflight import Finding, refuse_unaccepted
from orchestrator.maintenance.runs.holds.local import local_cluster_hold
from orchestrator.maintenance.runs.holds.model import OperatorDecision
from orchestrator.output.text import count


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
    accept = accepted_names(accept, [UNDECRYPTABLE_DATA.name])  # the other names of `etcd restore` do not apply
    plan_name = runs.new_id(planner.KIND, app.clock.wall())
    with cleared_after_error(plan_name):
        say("Checking that the API is down")
        refuse_unaccepted(checks.running_api_findings(app), accept, "the rebuild")  # before anything is downloaded
        say("Verifying the snapshot and the recovery set")
        backup = read_backup(repository, snapshot_name, recovery_set, plan_name)
        snapshot = backup.snapshot
        members = _members(snapshot, onto)
        control_planes = [_control_plane(member, backup.recovery) for member in members]
        # Reading the snapshot's objects can fail, so --accept skips it.
        stored_objects = None if UNDECRYPTABLE_DATA.is_accepted(accept) else read_stored_objects(backup)
        app.machines.add_nodes([Node.at(p.name, p.address, p.provider_id) for p in control_planes])

        def findings() -> Iterator[Finding]:
            yield from checks.backup_findings(backup, members, stored_objects)
            say(f"Checking {count(len(members), 'machine')}")
            yield from checks.machine_findings(app, backup.recovery, snapshot, members, plan_name)

        refuse_unaccepted(findings(), accept, "the rebuild")

        warnings = (*checks.backup_warnings(app, backup, members), *kms_warnings(stored_objects or ()))
        plan = _build_plan(plan_name, backup, control_planes, local_cluster_hold(app.session))
        summary = rebuild_summary(plan, snapshot.display_name, snapshot.record, accepted=accept, now=app.clock.wall())
        return PreparedPlan(plan_name, plan, warnings, summary)


def _build_plan(
    plan_name: str, backup: RebuildSource, control_planes: Sequence[ControlPlane], local_hold: OperatorDecision | None
) -> Plan:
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
        control_planes,
        upload_params,
        restore_params,
        snapshot=snapshot.display_name,
        revision=revision,
        local_hold=local_hold,
    )


def _members(snapshot: LocalSnapshot, onto: Sequence[str]) -> tuple[NewMember, ...]:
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
