"""Prepare the upgrade of a cluster whose API servers are kubeadm's static pods.

This also begins and finishes trials, in which the control plane runs the new version but emulates the old one.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.emulation import Trial
from orchestrator.cluster.facts.services import ETCD
from orchestrator.cluster.unfinished.trial_output import ways_to_end
from orchestrator.commands.upgrade import kubeadm_cluster, offers
from orchestrator.commands.upgrade import plan as planner
from orchestrator.commands.upgrade.changes import changed_settings, unified_diff, version_note
from orchestrator.commands.upgrade.downtime import restarted_api_nodes
from orchestrator.commands.upgrade.edits import (
    edits_not_put_back,
    kept_flags,
    next_server_flags,
    read_edits,
    with_edits,
)
from orchestrator.commands.upgrade.inputs import UpgradeInputs
from orchestrator.commands.upgrade.kubeadm.plan import KubeadmMethod, KubeadmSetup, UpgradeNode
from orchestrator.commands.upgrade.kubeadm_cluster import KubeadmCluster
from orchestrator.commands.upgrade.kubeadm_scope import UpgradeScope, find_scope
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.commands.upgrade.preflight.facts import ClusterEdits, Situation
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.commands.upgrade.situation import select_hosts
from orchestrator.commands.upgrade.trial import facts as trials
from orchestrator.commands.upgrade.trial import record
from orchestrator.commands.upgrade.trial.plan import FinishTrialMethod, TrialMethod
from orchestrator.engine.plan import Plan, PlanBuilder
from orchestrator.kube.model import Node
from orchestrator.kube.versions import (
    UpgradePath,
    WorkerOrder,
    minor,
)
from orchestrator.maintenance.etcd.disk_check import slow_disk_findings
from orchestrator.maintenance.etcd.quorum import leader_member_names
from orchestrator.maintenance.kubeadm.api_address.survey import find_address
from orchestrator.maintenance.kubeadm.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.kubeadm.packages.sources import FILES
from orchestrator.maintenance.nodes.updates.command import HostWork, read_work, resolve_strategy
from orchestrator.maintenance.nodes.updates.plan import HostTask
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity, worst_first

_METHODS = {TrialPhase.NONE: KubeadmMethod, TrialPhase.BEGIN: TrialMethod, TrialPhase.FINISH: FinishTrialMethod}


def prepare_kubeadm(inputs: UpgradeInputs, requested: UpgradeOptions, selected: tuple[str, ...]) -> PreparedUpgrade:
    """Choose the versions, build the plan, and run the preflight checks."""
    app = inputs.app
    cluster = kubeadm_cluster.read_cluster(app, inputs.survey, selected, inputs.services)
    _check_host_names(inputs, cluster, requested)
    running_trial = trials.find_trial(cluster.configuration, cluster.control_plane_hosts)
    if running_trial and requested.trial_phase is TrialPhase.NONE:
        return _blocked_by_trial(cluster, running_trial, requested)
    options, strategy_reason = _complete_options(inputs, requested, cluster, running_trial)
    scope = find_scope(inputs, options, cluster)

    inputs.log("Running kubeadm's preflight checks")
    edits = _read_manual_edits(app, options, scope)
    host_updates = _read_host_updates(app, options, scope.cluster)
    plan = _build_plan(app, options, scope, edits, host_updates, running_trial)
    situation = _read_situation(inputs, options, scope, plan, edits)
    findings = _run_preflight(inputs, options, scope, plan, situation)
    has_new_version = bool(scope.path or scope.etcd_service.etcd_path)
    return PreparedUpgrade(
        current=cluster.current,
        hops=scope.path,
        findings=findings,
        blocking_findings=all_checks.blocking(findings, options.accept, has_new_version=has_new_version),
        accepted=all_checks.accepted_with_findings(findings, options.accept),
        strategy=options.strategy,
        strategy_reason=strategy_reason,
        plan=plan,
        behind=() if scope.path else kubeadm_cluster.older_nodes(scope.cluster),
        host_updates=host_updates,
        services=scope.etcd_service.layout.services,
        etcd=scope.etcd_service.etcd_path,
        trial=running_trial,
        phase=options.trial_phase,
        api_address=options.api_address,
        addons=scope.outdated_addons,
        next_server_flags=next_server_flags(situation),
        kept_flags=kept_flags(edits) if options.keeps_edits else {},
        diff=unified_diff(situation),
        changed_settings=sum(map(len, changed_settings(situation).values())),
    )


def _check_host_names(inputs: UpgradeInputs, cluster: KubeadmCluster, requested: UpgradeOptions) -> None:
    """Raise if the user selected a name that is neither a node nor an etcd host."""
    nodes = [node.name for node in cluster.nodes]
    etcd_only_hosts = [name for name in inputs.services.units_by_host(ETCD) if name not in nodes]
    select_hosts((*nodes, *etcd_only_hosts), requested.nodes)


def _complete_options(
    inputs: UpgradeInputs, options: UpgradeOptions, cluster: KubeadmCluster, running_trial: Trial | None
) -> tuple[UpgradeOptions, str]:
    """Fill in the options that depend on the cluster. Also return why `--strategy auto` chose its strategy."""
    app = inputs.app
    if running_trial:
        stored = record.read_options(app.reader, (host.node for host in cluster.control_plane_hosts), running_trial)
        options, reused = record.with_trial_options(options, stored)
        if reused:
            inputs.log(f"Using the trial's options: {' '.join(reused)}")

    if len(cluster.control_planes) > 1:
        options = replace(options, api_address=find_address(app.reader, cluster.control_planes, app.session.server))

    if options.trial_phase is not TrialPhase.NONE:
        target = trials.target(options.trial_phase, running_trial, cluster.control_plane_hosts, options.to)
        options = replace(options, to=target)

    workers = [name for name in cluster.selected if name not in cluster.control_planes]
    options, strategy_reason = resolve_strategy(options, cluster.nodes, len(workers))
    if options.strategy == "replace":
        options = replace(options, workers=WorkerOrder.LAST)
    return options, strategy_reason


def _selected_and_reachable(cluster: KubeadmCluster) -> list[Node]:
    """Return the selected nodes whose hosts responded. The preflight checks report the others."""
    return [node for node in cluster.nodes if node.name in cluster.selected and node.name in cluster.hosts]


def _read_manual_edits(app: Connection, options: UpgradeOptions, scope: UpgradeScope) -> ClusterEdits:
    if not scope.path:
        return ClusterEdits()
    cluster = scope.cluster
    hosts = [cluster.hosts[node.name] for node in _selected_and_reachable(cluster)]
    return read_edits(app.reader, hosts, cluster.configuration, scope.path, options.patches)


def _read_host_updates(app: Connection, options: UpgradeOptions, cluster: KubeadmCluster) -> HostWork:
    if not options.host_updates:
        return HostWork()
    nodes = _selected_and_reachable(cluster)
    return read_work(app.reader, nodes, options.host_updates, cluster.control_planes, leader_member_names(cluster.etcd))


def _build_plan(
    app: Connection,
    options: UpgradeOptions,
    scope: UpgradeScope,
    edits: ClusterEdits,
    host_updates: HostWork,
    running_trial: Trial | None,
) -> Plan:
    def add_first_steps(build: PlanBuilder) -> None:
        scope.key_renewals.add_steps(build)
        scope.etcd_service.add_external_etcd_steps(options, scope.path, build)

    nodes = _nodes_for_plan(options, scope.cluster, scope.path, scope.files, host_updates.tasks)
    setup = KubeadmSetup(
        [with_edits(node, edits, keeps_edits=options.keeps_edits) for node in nodes],
        configuration=scope.cluster.configuration,
        replacements=scope.replacements,
        trial_since=running_trial.since if running_trial else app.clock.wall(),
        outdated_addons=scope.outdated_addons is not None,
        add_first_steps=add_first_steps,
    )
    # --accept mixes kubeadm's checks with ours. kubeadm gets them all, and ignores the names that it does not know.
    accept = tuple(sorted(options.accept))
    method_class = _METHODS[options.trial_phase]
    method = method_class(setup, replace(options, accept=accept))
    return planner.upgrade(method, scope.path)


def _nodes_for_plan(
    options: UpgradeOptions, cluster: KubeadmCluster, path: UpgradePath, files: ReleaseFiles, tasks: Sequence[HostTask]
) -> list[UpgradeNode]:
    selected = set(cluster.selected)
    if options.trial_phase is TrialPhase.BEGIN:
        # A trial upgrades no worker. Workers still get images, because kubeadm runs a test Job on any node.
        selected &= set(cluster.control_planes)
    leaders = leader_member_names(cluster.etcd)
    task_by_node = {task.name: task for task in tasks}
    nodes = []
    for name in (each.name for each in cluster.nodes):
        is_control_plane = name in cluster.control_planes
        is_selected = name in selected
        node = UpgradeNode(
            name,
            is_control_plane,
            has_etcd=False,
            etcd_leader=name in leaders,
            selected=is_selected,
            os_work=task_by_node.get(name),
        )
        if host := cluster.hosts.get(name):  # otherwise it is unreachable, which is a finding
            node = replace(
                node,
                has_etcd="etcd" in host.manifests,
                installed_version=host.installed_version,
                uses_packages=host.install_method != FILES.name,
                is_container=host.layout.container,
                files=offers.files_to_send(host, files, path, is_selected=is_selected),
            )
            if is_control_plane:
                node = replace(node, uses_own_api_server=host.uses_own_api_server)
        nodes.append(node)
    return nodes


def _blocked_by_trial(cluster: KubeadmCluster, running_trial: Trial, options: UpgradeOptions) -> PreparedUpgrade:
    """Return an upgrade without steps: a trial has to end first."""
    text = f"cannot start another upgrade while the control plane emulates {minor(running_trial.emulated)}"
    findings = (Finding("TrialOn", Severity.FORBIDDEN, CLUSTER, text, ways_to_end()),)
    plan = Plan("upgrade", "upgrade", ())
    return PreparedUpgrade(
        current=cluster.current,
        hops=(),
        findings=findings,
        blocking_findings=findings,
        accepted=(),
        strategy=options.strategy,
        strategy_reason="",
        plan=plan,
        trial=running_trial,
    )


def _read_situation(
    inputs: UpgradeInputs, options: UpgradeOptions, scope: UpgradeScope, plan: Plan, edits: ClusterEdits
) -> Situation:
    packages = scope.key_renewals.packages_after_renewal
    situation = kubeadm_cluster.read_kubeadm_situation(
        inputs.app, plan, inputs.survey, scope.cluster, packages, scope.files, scope.path
    )
    restarted_nodes = restarted_api_nodes(plan)
    return replace(
        situation,
        host_findings=(*inputs.host_findings, *slow_disk_findings(inputs.app.reader, restarted_nodes)),
        missing_minor=scope.missing_minor,
        restarts_api=bool(restarted_nodes),
        at_once=options.strategy == "all-at-once",
        renews_certificates=options.renews_certificates,
        skips_etcd=options.trial_phase is TrialPhase.BEGIN,
        edits=edits,
        keeps_edits=options.keeps_edits,
    )


def _run_preflight(
    inputs: UpgradeInputs, options: UpgradeOptions, scope: UpgradeScope, plan: Plan, situation: Situation
) -> tuple[Finding, ...]:
    findings = all_checks.findings(situation)
    if options.trial_phase is not TrialPhase.NONE:
        findings = worst_first(trials.findings(options.trial_phase, situation, findings))
    of_changes = [*version_note(situation), *edits_not_put_back(inputs.app.session.server)]
    findings = worst_first([*findings, *of_changes, *scope.key_renewals.notes, *options.safeguards.findings_for(plan)])
    return scope.etcd_service.with_external_etcd_findings(inputs.app.reader, plan, findings, inputs.log)
