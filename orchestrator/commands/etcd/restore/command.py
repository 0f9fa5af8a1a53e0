"""Prepare a restore of etcd: verify the snapshot, check the cluster, run a test restore, and build the plan.

A snapshot's record is the .json file next to it, which describes its cluster.
"""

from __future__ import annotations

import contextlib
import re
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.kubeadm import cluster_name
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.commands.etcd.drill import command as drills
from orchestrator.commands.etcd.restore import downtime
from orchestrator.commands.etcd.restore import plan as planner
from orchestrator.commands.etcd.restore.encryption import KeyCheck
from orchestrator.commands.etcd.restore.hosts import (
    describe_control_plane,
    read_hosts,
)
from orchestrator.commands.etcd.restore.kubeadm_version_steps import plan_version
from orchestrator.commands.etcd.restore.options import RestoreOptions
from orchestrator.commands.etcd.restore.origin import has_other_ca
from orchestrator.commands.etcd.restore.preflight import find_blockers
from orchestrator.commands.etcd.restore.revision import highest_restored_revision, revision_bump
from orchestrator.commands.etcd.restore.situation import RestoreSituation
from orchestrator.commands.etcd.restore.staging import cleared_after_error, stage_snapshot, staged_snapshot
from orchestrator.commands.etcd.restore.steps import CompareStates, StageData
from orchestrator.commands.etcd.restore.summary import restore_summary
from orchestrator.commands.etcd.restore.warnings import restore_warnings
from orchestrator.engine import journal, runs
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError
from orchestrator.maintenance.backups.decryption.check import UNDECRYPTABLE_DATA
from orchestrator.maintenance.backups.format.contents import kubeadm_configuration
from orchestrator.maintenance.backups.repository import Repository, VerifiedSnapshot, default_directory
from orchestrator.maintenance.backups.snapshot_steps import recorded_hosts
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.maintenance.etcd import status as etcds
from orchestrator.maintenance.etcd.hosts import (
    manifests_to_put_back,
)
from orchestrator.maintenance.kubeadm.components.static_pod_steps import ControlPlane
from orchestrator.maintenance.preflight import refuse_unaccepted
from orchestrator.maintenance.runs.holds.local import local_cluster_hold


@dataclass(frozen=True, slots=True)
class PreparedPlan:
    """A plan that passed all checks."""

    name: str  # the plan's name, by which `staging.clear` finds its files
    plan: Plan
    warnings: tuple[str, ...]  # what the operator needs to know before the run starts
    summary: str  # the text above the confirmation, without the cluster's name

    def summary_for(self, cluster: str) -> str:
        """Return the text above the confirmation."""
        return f"Cluster {cluster}: {self.summary}"


def prepare(
    app: Connection, repository: Repository, options: RestoreOptions, say: Callable[[str], None], *, drill: bool
) -> PreparedPlan:
    """Run all safety checks, and build the plan. With `drill`, also test the snapshot on a temporary etcd.

    An unreachable control plane node blocks the restore, because it would come back with its old data.
    """
    options = options.validated()
    plan_name = runs.new_id(planner.KIND, app.clock.wall())
    with cleared_after_error(plan_name):
        # The snapshot comes first: while the API is down, its record lists the control plane nodes.
        say("Verifying the snapshot")
        verified = stage_snapshot(repository, options.snapshot, plan_name)
        found = read_hosts(app, verified, options.skipped_nodes, say)
        # A stray responds at a member's address, but serves a different cluster. An undo must never use its data.
        hosts = etcds.mark_strays(found.hosts)
        refuse_unfinished(app.reader, "etcd restore", hosts)
        situation = RestoreSituation(
            plan_name=plan_name,
            options=options,
            verified=verified,
            hosts=hosts,
            is_api_up=found.is_api_up,
            missing_members=found.missing_members,
        )

        warnings = _check(app, situation, say, drill=drill)
        plan, version_warnings = _build_plan(app, situation, repository)
        workload_downtime = downtime.workload_downtime(app.reader, verified) if found.is_api_up else downtime.UNKNOWN
        summary = restore_summary(plan, verified, workload_downtime, accepted=options.accept, now=app.clock.wall())
        return PreparedPlan(plan_name, plan, (*warnings, *version_warnings), summary)


def _check(app: Connection, situation: RestoreSituation, say: Callable[[str], None], *, drill: bool) -> list[str]:
    """Raise Refused with all findings. If there are none, run the slow tests of a `drill`, and return the warnings."""
    verified = situation.verified
    accepted = situation.options.accept
    # Reading the keys can fail, and testing them is slow, so --accept skips both.
    key_check = None if UNDECRYPTABLE_DATA.is_accepted(accepted) else KeyCheck(app, verified, situation.hosts)
    refuse_unaccepted(find_blockers(app, situation, key_check), accepted, "the restore")

    warnings = list(restore_warnings(situation))
    if key_check:
        wrong_keys, untested_keys = key_check.test_keys(say, drill=drill)
        refuse_unaccepted(wrong_keys, accepted, "the restore")
        warnings += untested_keys
    if drill:
        node = next(iter(situation.member_hosts))
        say(f"Testing the snapshot on {node}")
        drills.try_restore(app, verified.path, verified.snapshot, node, has_checksum=verified.has_checksum)
    return warnings


def _build_plan(app: Connection, situation: RestoreSituation, repository: Repository) -> tuple[Plan, list[str]]:
    """Return the plan, and warnings about the snapshot's Kubernetes version."""
    plan_name = situation.plan_name
    verified = situation.verified
    control_planes = _read_control_planes(app, situation)
    configuration = kubeadm_configuration(verified.path, has_checksum=verified.has_checksum)
    keep_version_params, warnings = plan_version(app.reader, situation.hosts, configuration)
    stage_params = StageData.Params(
        plan=plan_name,
        cluster_name=_cluster_name(app, verified.record, configuration, is_api_up=situation.is_api_up),
        file=staged_snapshot(plan_name),
        initial_cluster=planner.initial_cluster(control_planes),
        token=f"restored-{secrets.token_hex(8)}",
        bump=revision_bump(situation.member_hosts, verified.snapshot, highest_restored_revision(app)),
        trailer=verified.has_checksum,
        new_data_dir=situation.options.target,
    )
    backup_file = f"{plan_name}-before.db" if situation.backup_source else ""
    given_args = situation.options.diff_args
    compare_params = CompareStates.Params(
        backup_file=backup_file,
        restored_file=stage_params.file,
        trailer=verified.has_checksum,
        snapshot_name=verified.record.name if verified.record else Path(situation.options.snapshot).name,
        diff_args=_diff_arguments(verified, repository) if given_args is None else given_args,
        skipped_nodes=situation.options.skipped_nodes,
        has_other_ca=has_other_ca(situation.hosts, verified),
        accepted=tuple(_stored_spelling(name) for name in situation.options.accept),
    )
    plan = planner.restore(
        control_planes,
        stage_params,
        compare_params,
        revision=verified.snapshot.revision + stage_params.bump,
        backup_node=situation.backup_source,
        recorded_hosts=recorded_hosts(app, situation.hosts),
        moved_manifests={node: manifests_to_put_back(host) for node, host in situation.hosts.items()},
        keep_version_params=keep_version_params,
        local_hold=local_cluster_hold(app.session),
    )
    return plan, warnings


def _stored_spelling(check_name: str) -> str:
    """Return a check's name as the plan of a restore stores it, such as `other-cluster`."""
    return "-".join(re.findall("[A-Z][a-z]*", check_name)).lower()


def _read_control_planes(app: Connection, situation: RestoreSituation) -> list[ControlPlane]:
    """Describe the hosts as they are now: where the API server is down, the plan stops static pods differently."""

    def api_server_up(node: str) -> bool:
        _, version = parse_api(app.reader.ask(node, queries.API, queries.CHECK_ONCE))
        return version is not None

    with_api_server_pod = [
        name for name, host in situation.hosts.items() if host.api_server_etcd_urls and API_SERVER not in host.units
    ]
    serving = run_all(with_api_server_pod, api_server_up)
    locations = app.machines.locations()
    is_stacked = any(host.stacked for host in situation.member_hosts.values())
    return [
        describe_control_plane(host, locations[name], api_server_up=serving.get(name, False), is_stacked=is_stacked)
        for name, host in situation.hosts.items()
    ]


def _diff_arguments(verified: VerifiedSnapshot, repository: Repository) -> tuple[str, ...]:
    """Return the arguments that `etcd diff` needs to find the restored snapshot and the pre-restore backup."""
    if not verified.has_checksum:
        return ()  # `etcd diff` cannot read a snapshot without a checksum
    stored = verified.stored  # None if the snapshot was passed as a file
    arguments = [stored.record.name if stored else verified.location]
    for url in _diff_sources(verified, repository):
        arguments += ["--from", url]
    if stored is None or stored.record.encrypted:
        for path in repository.identities:
            arguments += ["-i", str(path.absolute())]
    return tuple(arguments)


def _diff_sources(verified: VerifiedSnapshot, repository: Repository) -> list[str]:
    """Return the values of --from; none if only the default directory is in use."""
    default = str(default_directory())
    sources = []
    if repository.urls != (default,):
        # Other sources replace the default directory, so pass it explicitly: the pre-restore backup is there.
        sources.append(default)
    if verified.stored and verified.stored.url != default:
        sources.append(verified.stored.url)
    return sources


def _cluster_name(app: Connection, record: Record | None, snapshot_configuration: str, *, is_api_up: bool) -> str:
    """Return the name that the operator types to confirm: the kubeconfig context, as in other commands.

    Without one, use kubeadm's name: from the running cluster, the snapshot's record, or the snapshot itself.
    """
    if app.session.choice and app.session.choice.context:
        return app.session.choice.context
    if is_api_up:
        with contextlib.suppress(ApiError):
            if configuration := app.reader.kubeadm_configuration():
                return cluster_name(configuration)
    if record:
        return record.cluster
    return cluster_name(snapshot_configuration) if snapshot_configuration else "this cluster"


def failed_early(run: str) -> bool:
    """Return whether a restore failed before etcd started on the restored data, so that it can be undone right away."""
    contents = journal.read(runs.directory(run))
    return contents.plan.kind == planner.KIND and not planner.has_started_etcd(contents.plan, contents.history)
