"""Prepare the upgrade of a cluster whose API servers are kubeadm's static pods."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.emulation import Trial
from orchestrator.cluster.facts.services import ETCD
from orchestrator.cluster.unfinished.trial_output import ways_to_end
from orchestrator.commands.upgrade import kubeadm_cluster, offers
from orchestrator.commands.upgrade import plan as planner
from orchestrator.commands.upgrade.edits import kept_flags, next_server_flags, read_edits, with_edits
from orchestrator.commands.upgrade.inputs import UpgradeInputs
from orchestrator.commands.upgrade.kubeadm.plan import KubeadmMethod, KubeadmSetup, UpgradeNode
from orchestrator.commands.upgrade.kubeadm_cluster import KubeadmCluster
from orchestrator.commands.upgrade.kubeadm_scope import UpgradeScope, find_scope
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.commands.upgrade.preflight.facts import ClusterEdits, Situation
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.commands.upgrade.proxy_steps import local_proxy_server
from orchestrator.commands.upgrade.situation import select_hosts
from orchestrator.commands.upgrade.trial import facts as trials
from orchestrator.commands.upgrade.trial import record
from orchestrator.commands.upgrade.trial.plan import FinishTrialMethod, TrialMethod
from orchestrator.engine.plan import Plan, PlanBuilder
from orchestrator.kube.versions import (
    UpgradePath,
    WorkerOrder,
    minor,
)
from orchestrator.maintenance.api_address.survey import find_address
from orchestrator.maintenance.etcd.quorum import leading_nodes
from orchestrator.maintenance.findings import CLUSTER, Finding, Severity, worst_first
from orchestrator.maintenance.host_updates.command import HostWork, read_work, resolve_strategy
from orchestrator.maintenance.host_updates.plan import HostTask
from orchestrator.maintenance.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.packages.sources import FILES

_METHODS = {TrialPhase.NONE: KubeadmMethod, TrialPhase.BEGIN: TrialMethod, TrialPhase.FINISH: FinishTrialMethod}


def prepare_kubeadm(inputs: UpgradeInputs, requested: UpgradeOptions, selected: tuple[str, ...]) -> PreparedUpgrade:
    """Choose the versions, build the plan, and run the preflight checks."""
    app = inputs.app
    cluster = kubeadm_cluster.read_cluster(app, inputs.survey, selected, inputs.services)
    known_hosts = dict.fromkeys([*(node.name for node in cluster.nodes), *inputs.services.of(ETCD)])
    select_hosts(tuple(known_hosts), requested.nodes)  # refuses an unknown name
    trial = trials.find_trial(cluster.configuration, cluster.control_plane_hosts)
    if trial and not requested.trial:
        return _held_by_trial(cluster, trial, requested)
    options, strategy_why = _complete_options(inputs, requested, cluster, trial)
    scope = find_scope(inputs, options, cluster)

    inputs.log("Running kubeadm's preflight checks")
    edits, work = _read_hosts(app, options, scope)
    plan = _build_plan(app, options, scope, edits, work, trial)
    situation = replace(
        kubeadm_cluster.situation(
            app, plan, inputs.survey, scope.cluster, scope.keys.packages, scope.files, scope.path
        ),
        host_findings=inputs.host_findings,
        missing_minor=scope.missing_minor,
        at_once=options.strategy == "all-at-once",
        renews_certificates=options.renews_certificates,
        skips_etcd=options.trial is TrialPhase.BEGIN,
        edits=edits,
        keeps_edits=options.keeps_edits,
    )
    found = [*_findings(situation, options.trial), *scope.keys.notes, *options.safeguards.findings_for(plan)]
    findings = scope.etcd.with_findings(app.reader, plan, worst_first(found), inputs.log)
    return PreparedUpgrade(
        current=cluster.current,
        hops=scope.path,
        findings=findings,
        blocking_findings=all_checks.blocking(findings, options.accept, upgrades=bool(scope.path or scope.etcd.path)),
        accepted=all_checks.waived(findings, options.accept),
        strategy=options.strategy,
        strategy_reason=strategy_why,
        plan=plan,
        behind=() if scope.path else kubeadm_cluster.older_nodes(scope.cluster),
        host_updates=work,
        services=scope.etcd.layout.services,
        etcd=scope.etcd.path,
        trial=trial,
        phase=options.trial,
        api_address=options.api_address,
        addons=scope.addons,
        next_server_flags=next_server_flags(situation),
        kept_flags=kept_flags(edits) if options.keeps_edits else {},
    )


def _complete_options(
    inputs: UpgradeInputs, options: UpgradeOptions, cluster: KubeadmCluster, trial: Trial | None
) -> tuple[UpgradeOptions, str]:
    """Fill in the options that depend on the cluster. Also return why `--strategy auto` chose its strategy."""
    app = inputs.app
    if trial:
        stored = record.read_options(app.reader, (host.node for host in cluster.control_plane_hosts), trial)
        options, reused = record.with_trial_options(options, stored)
        if reused:
            inputs.log(f"Using the trial's options: {' '.join(reused)}")
    address = options.api_address
    if len(cluster.control_planes) > 1:
        address = find_address(app.reader, cluster.control_planes, app.session.server)
    to = trials.target(options.trial, trial, cluster.control_plane_hosts, options.to) if options.trial else options.to
    workers = [name for name in cluster.selected if name not in cluster.control_planes]
    resolved, why = resolve_strategy(options, cluster.nodes, len(workers))
    order = WorkerOrder.LAST if resolved.strategy == "replace" else resolved.workers
    return replace(resolved, api_address=address, to=to, workers=order), why


def _read_hosts(app: Connection, options: UpgradeOptions, scope: UpgradeScope) -> tuple[ClusterEdits, HostWork]:
    """Read the manual edits, and the OS updates and reboots. Unreachable hosts are already a finding."""
    cluster = scope.cluster
    nodes = [node for node in cluster.nodes if node.name in cluster.selected and node.name in cluster.hosts]
    edits = ClusterEdits()
    if scope.path:
        hosts = [cluster.hosts[node.name] for node in nodes]
        edits = read_edits(app.reader, hosts, cluster.configuration, scope.path, options.patches)
    if not options.host_updates:
        return edits, HostWork()
    return edits, read_work(
        app.reader, nodes, options.host_updates, cluster.control_planes, leading_nodes(cluster.etcd)
    )


def _build_plan(
    app: Connection,
    options: UpgradeOptions,
    scope: UpgradeScope,
    edits: ClusterEdits,
    work: HostWork,
    trial: Trial | None,
) -> Plan:
    def add_first_steps(build: PlanBuilder) -> None:
        scope.keys.add_steps(build)
        scope.etcd.add_steps(options, scope.path, build)

    nodes = _upgrade_nodes(options, scope.cluster, scope.path, scope.files, work.targets)
    setup = KubeadmSetup(
        [with_edits(node, edits) for node in nodes] if options.keeps_edits else nodes,
        configuration=scope.cluster.configuration,
        proxy_server=local_proxy_server(app.reader, scope.cluster.control_plane_hosts[0].node) if scope.path else "",
        replacements=scope.replacements,
        trial_since=trial.since if trial else app.clock.wall(),
        outdated_addons=scope.addons is not None,
        add_first_steps=add_first_steps,
    )
    # kubeadm ignores check names that it does not know.
    method = _METHODS[options.trial](setup, replace(options, accept=tuple(sorted(options.accept))))
    return planner.upgrade(method, scope.path)


def _upgrade_nodes(
    options: UpgradeOptions, cluster: KubeadmCluster, path: UpgradePath, files: ReleaseFiles, tasks: Sequence[HostTask]
) -> list[UpgradeNode]:
    # A trial leaves the workers alone. They are still checked, because `upgrade finish` will upgrade them.
    concerned = [n for n in cluster.nodes if n.name in cluster.control_planes or options.trial is not TrialPhase.BEGIN]
    leaders = leading_nodes(cluster.etcd)
    task_of = {task.name: task for task in tasks}
    nodes = []
    for name in (node.name for node in concerned):
        is_control_plane = name in cluster.control_planes
        is_selected = name in cluster.selected
        node = UpgradeNode(
            name,
            is_control_plane,
            etcd=False,
            etcd_leader=name in leaders,
            selected=is_selected,
            os_work=task_of.get(name),
        )
        if host := cluster.hosts.get(name):  # otherwise it is unreachable, which is a finding
            node = replace(
                node,
                etcd="etcd" in host.manifests,
                uses_own_api_server=not is_control_plane or host.uses_own_api_server,
                installed_version=host.installed_version,
                packages=host.install_method != FILES.name,
                container=host.layout.container,
                files=offers.files_to_send(host, files, path, upgraded=is_selected),
            )
        nodes.append(node)
    return nodes


def _held_by_trial(cluster: KubeadmCluster, trial: Trial, options: UpgradeOptions) -> PreparedUpgrade:
    """Return an upgrade without steps: a trial has to end first."""
    text = f"cannot start another upgrade while the control plane emulates {minor(trial.emulated)}"
    found = (Finding("TrialOn", Severity.FORBIDDEN, CLUSTER, text, ways_to_end()),)
    plan = Plan("upgrade", "upgrade", ())
    return PreparedUpgrade(
        current=cluster.current,
        hops=(),
        findings=found,
        blocking_findings=found,
        accepted=(),
        strategy=options.strategy,
        strategy_reason="",
        plan=plan,
        trial=trial,
    )


def _findings(situation: Situation, phase: TrialPhase) -> tuple[Finding, ...]:
    found = all_checks.findings(situation)
    return worst_first(trials.findings(phase, situation, found)) if phase else found
