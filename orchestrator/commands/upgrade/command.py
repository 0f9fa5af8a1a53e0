"""Prepare a Kubernetes upgrade: read the cluster and its hosts, run the preflight checks, and build the plan."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.facts.emulation import Trial
from orchestrator.cluster.facts.services import API_SERVER, ETCD, ClusterServices
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.cluster.unfinished.facts import UnfinishedState
from orchestrator.cluster.unfinished.trial_output import ways_to_end
from orchestrator.commands.upgrade import kubeadm_cluster, offers
from orchestrator.commands.upgrade import plan as planner
from orchestrator.commands.upgrade.edits import kept_flags, next_server_flags, read_edits, with_edits
from orchestrator.commands.upgrade.kubeadm.plan import KubeadmMethod, KubeadmSetup, UpgradeNode
from orchestrator.commands.upgrade.kubeadm_cluster import KubeadmCluster
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.commands.upgrade.preflight.facts import ClusterEdits, Situation
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.commands.upgrade.proxy_steps import local_proxy_server
from orchestrator.commands.upgrade.services import command as services
from orchestrator.commands.upgrade.signing_key import command as signing_key
from orchestrator.commands.upgrade.situation import HostSurvey, parse_target, select_hosts, survey_hosts
from orchestrator.commands.upgrade.trial import facts as trials
from orchestrator.commands.upgrade.trial import record
from orchestrator.commands.upgrade.trial.plan import FinishTrialMethod, TrialMethod
from orchestrator.engine.plan import Plan, PlanBuilder
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.managed import check_kubeadm_upgrades
from orchestrator.kube.versions import (
    Stage,
    UpgradePath,
    WorkerOrder,
    downgrade,
    minor,
)
from orchestrator.maintenance import findings as maintenance_findings
from orchestrator.maintenance.api_address.survey import find_address
from orchestrator.maintenance.etcd.quorum import leading_nodes
from orchestrator.maintenance.findings import CLUSTER, Finding, Severity, worst_first
from orchestrator.maintenance.host_updates.command import HostWork, check_hosts, read_work, resolve_strategy
from orchestrator.maintenance.host_updates.options import RebootPolicy
from orchestrator.maintenance.host_updates.plan import HostTask
from orchestrator.maintenance.node_membership.add.plan import AddRequest
from orchestrator.maintenance.node_membership.replace.command import find_machines
from orchestrator.maintenance.node_membership.replace.plan import Replacement
from orchestrator.maintenance.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.packages.sources import FILES
from orchestrator.maintenance.rolling.command import read_safeguards
from orchestrator.maintenance.rolling.provisioning import version_suffix
from orchestrator.maintenance.verification.earlier_runs import unfinished_run
from orchestrator.output.text import count

ConfirmKey = Callable[[str], bool]

_COMMANDS = {
    TrialPhase.NONE: "upgrade apply",
    TrialPhase.BEGIN: "upgrade apply --trial",
    TrialPhase.FINISH: "upgrade finish",
}
_METHODS = {TrialPhase.NONE: KubeadmMethod, TrialPhase.BEGIN: TrialMethod, TrialPhase.FINISH: FinishTrialMethod}


def prepare(
    app: Connection, options: UpgradeOptions, say: Callable[[str], None], confirm_key: ConfirmKey | None = None
) -> PreparedUpgrade:
    """Run the preflight checks and build the plan, without changing anything.

    `confirm_key` asks the user about a new signing key; it is None without a terminal.

    An unreachable host is a finding. It is an error if the API, all control plane nodes or all selected nodes are
    unreachable.
    """
    reader = app.reader
    say("Reading the cluster")
    if app.settings.dry_run is DryRun.NONE:
        app.check_not_locked()
    nodes = reader.nodes()  # workers are upgraded in this order
    check_kubeadm_upgrades(nodes)
    known = tuple(node.name for node in nodes)
    planes = [node.name for node in nodes if node.control_plane]
    selects_all = not options.nodes
    options = _select_nodes(options, known, planes)
    # With --files, names may refer to hosts that are not nodes. Those are discovered later.
    selected = (
        tuple(n for n in known if n in options.nodes)
        if options.files and options.nodes
        else select_hosts(known, options.nodes)
    )
    app.machines.add_nodes(nodes)
    refuse_unfinished(
        reader,
        _COMMANDS[options.trial],
        planes,
        nodes,
        as_findings=(UnfinishedState.TRIAL, UnfinishedState.STRAY_MANIFEST),
    )
    reboots = options.hosts is not None and options.hosts.policy is not RebootPolicy.NEVER
    # First, because other work on the hosts would change what the checks read.
    ready = check_hosts(app, selected, options.accept, say, rebooting=selected if reboots else (), all_answer=False)
    at_once = len(selected) if options.strategy == "all-at-once" else options.max_unavailable
    unfinished = unfinished_run("upgrade", app.session.server)
    safeguards = read_safeguards(reader, options.settings, nodes, max_unavailable=at_once, unfinished=unfinished)
    options = replace(options, safeguards=safeguards)
    say(f"Checking {count(len(nodes), 'host')}")
    survey = survey_hosts(app, nodes)
    found = services.recognise(app, survey, with_files=bool(options.files))
    if options.skipped:
        hosts = (*found.hosts, *found.unreached) if found.of(API_SERVER) else tuple(found.of(ETCD))
        others = tuple(name for name in dict.fromkeys(hosts) if name not in known)
        select_hosts((*known, *others), options.skipped)
        if selects_all:
            options = replace(
                options, nodes=(*options.nodes, *(name for name in others if name not in options.skipped))
            )
    if found.of(API_SERVER):
        return _prepare_services(app, options, survey, found, ready, say)
    state = kubeadm_cluster.read_cluster(app, survey, selected, found)
    select_hosts((*known, *(name for name in found.of(ETCD) if name not in known)), options.nodes)
    trial = trials.find_trial(state.configuration, state.planes)
    if trial and not options.trial:
        return _held_by_trial(state, trial, options)
    if trial:
        stored = record.read_options(reader, (host.node for host in state.planes), trial)
        options, reused = record.with_trial_options(options, stored)
        if reused:
            say(f"Using the trial's options: {' '.join(reused)}")
    if len(state.control_planes) > 1:
        options = replace(options, api_address=find_address(reader, state.control_planes, app.session.server))
    if options.trial:
        options = replace(options, to=trials.target(options.trial, trial, state.planes, options.to))
    return _prepare_kubeadm(app, options, survey, found, state, ready, say, confirm_key)


def _select_nodes(options: UpgradeOptions, known: Sequence[str], control_planes: Sequence[str]) -> UpgradeOptions:
    """Apply `--skip-node`, and add the control plane nodes that `upgrade finish` always includes."""
    if not options.nodes and not options.skipped:
        return options
    nodes = [name for name in options.nodes or known if name not in options.skipped]
    if options.trial is TrialPhase.FINISH:
        if skipped := [name for name in control_planes if name in options.skipped]:
            raise BadUsage(
                f"cannot skip {', '.join(skipped)}: a trial has to end on all control plane nodes",
                remedy="use --skip-node only for workers",
            )
        nodes += control_planes
    if not nodes:
        raise BadUsage("--skip-node leaves no node to upgrade", remedy="skip fewer nodes")
    return replace(options, nodes=tuple(dict.fromkeys(nodes)))


def _prepare_kubeadm(
    app: Connection,
    options: UpgradeOptions,
    survey: HostSurvey,
    found: ClusterServices,
    state: KubeadmCluster,
    ready: tuple[Finding, ...],
    say: Callable[[str], None],
    confirm_key: ConfirmKey | None,
) -> PreparedUpgrade:
    """Prepare the upgrade of a cluster whose API servers are kubeadm's static pods."""
    reader, nodes = app.reader, survey.nodes
    workers = sum(1 for name in state.selected if name not in state.control_planes)
    options, why = resolve_strategy(options, nodes, workers)
    replaces, at_once = options.strategy == "replace", options.strategy == "all-at-once"
    say("Reading --files" if options.files else "Checking the package repositories")
    wanted = parse_target(options.to, state.current)
    if wanted.line < state.current.line:
        raise downgrade(state.current, wanted)
    # New workers get the same packages as the control plane nodes, so the old workers' repositories do not matter.
    asked = state.control_planes if replaces else state.selected
    supplied = [state.hosts[name] for name in asked if name in state.hosts]
    only_for_etcd = found.of(ETCD) and all(host.source != FILES.name for host in supplied)
    offers.check_files_given(supplied, () if only_for_etcd else options.files)
    files = ReleaseFiles(options.files, say)
    etcd = services.read_etcd(app.reader, found, options, files)
    options = replace(options, files=()) if only_for_etcd else options
    packages = kubeadm_cluster.read_packages(reader, state, files, options.to, asked)
    keys = signing_key.find_renewals(reader, packages, options.trusted_keys, confirm_key, app.clock.wall())
    packages = keys.packages
    if replaces:
        options = replace(options, workers=WorkerOrder.LAST)
    path, missing_minor = kubeadm_cluster.find_path(state, options, wanted, packages) if state.selected else ((), "")
    if options.trial is TrialPhase.BEGIN:
        path, etcd = trials.remaining_path(path, state.planes, state.configuration), replace(etcd, path=())
    elif options.trial:
        path = path or (Stage(state.current, workers=True),)
    addons = None if options.trial else kubeadm_cluster.find_outdated_addons(reader, state)
    if addons and not path:  # `kubeadm upgrade apply` on one node brings them up to date
        first = next(name for name in state.selected if name in state.control_planes)
        path, state = (Stage(state.current, workers=False),), replace(state, selected=(first,))
    replacements = _replacements(app, options, state, path, files) if replaces and path else ()
    if replaces:
        state = replace(state, selected=tuple(name for name in state.selected if name in state.control_planes))
    say("Running kubeadm's preflight checks")
    # Unreachable hosts are already a finding.
    hosts = [node for node in nodes if node.name in state.selected and node.name in state.hosts]
    upgraded = [state.hosts[node.name] for node in hosts]
    edits = read_edits(reader, upgraded, state.configuration, path, options.patches) if path else ClusterEdits()
    leaders = leading_nodes(state.etcd)
    work = read_work(reader, hosts, options.hosts, state.control_planes, leaders) if options.hosts else HostWork()
    trial = trials.find_trial(state.configuration, state.planes)

    def add_first_steps(build: PlanBuilder) -> None:
        keys.add_steps(build)
        etcd.add_steps(options, path, build)

    upgrade_nodes = _upgrade_nodes(options, state, path, files, work.targets)
    setup = KubeadmSetup(
        [with_edits(node, edits) for node in upgrade_nodes] if options.keeps_edits else upgrade_nodes,
        configuration=state.configuration,
        proxy_server=local_proxy_server(reader, state.planes[0].node) if path else "",
        replacements=replacements,
        trial_since=trial.since if trial else app.clock.wall(),
        outdated_addons=addons is not None,
        add_first_steps=add_first_steps,
    )
    # kubeadm ignores check names that it does not know.
    method = _METHODS[options.trial](setup, replace(options, accept=tuple(sorted(options.accept))))
    plan = planner.upgrade(method, path)
    situation = replace(
        kubeadm_cluster.situation(app, plan, survey, state, packages, files, path),
        readiness=ready, missing_minor=missing_minor, at_once=at_once, renews=options.renews,
        skips_etcd=options.trial is TrialPhase.BEGIN, edits=edits, keeps_edits=options.keeps_edits,
    )  # fmt: skip
    findings = etcd.with_findings(
        app.reader,
        plan,
        worst_first([*_findings(situation, options.trial), *keys.notes, *options.safeguards.findings_for(plan)]),
        say,
    )
    return PreparedUpgrade(
        state.current,
        path,
        findings,
        *_judge(findings, options.accept, upgrades=bool(path or etcd.path)),
        options.strategy,
        why,
        plan,
        () if path else kubeadm_cluster.older_nodes(state),
        work,
        etcd.layout.services,
        etcd.path,
        trial=trial,
        phase=options.trial,
        api_address=options.api_address,
        addons=addons,
        next_server_flags=next_server_flags(situation),
        kept_flags=kept_flags(edits) if options.keeps_edits else {},
    )


def _held_by_trial(state: KubeadmCluster, trial: Trial, options: UpgradeOptions) -> PreparedUpgrade:
    """Return an upgrade without steps: a trial has to end first."""
    text = f"cannot start another upgrade while the control plane emulates {minor(trial.emulated)}"
    found = (Finding("TrialOn", Severity.FORBIDDEN, CLUSTER, text, ways_to_end()),)
    plan = Plan("upgrade", "upgrade", ())
    return PreparedUpgrade(state.current, (), found, found, (), options.strategy, "", plan, trial=trial)


def _findings(situation: Situation, phase: TrialPhase) -> tuple[Finding, ...]:
    found = all_checks.findings(situation)
    return worst_first(trials.findings(phase, situation, found)) if phase else found


def _prepare_services(
    app: Connection,
    options: UpgradeOptions,
    survey: HostSurvey,
    found: ClusterServices,
    ready: tuple[Finding, ...],
    say: Callable[[str], None],
) -> PreparedUpgrade:
    """Prepare the upgrade of a cluster whose API servers are services."""
    if options.trial:
        raise Refused(
            "a trial requires kubeadm, but this cluster's API servers run as systemd services",
            remedy="upgrade without --trial",
        )
    workers = [n for n in survey.nodes if n.name not in found.of(API_SERVER) and n.name in (options.nodes or [n.name])]
    options, why = resolve_strategy(options, survey.nodes, len(workers))
    if len(servers := found.hosts_of(API_SERVER)) > 1:
        options = replace(options, api_address=find_address(app.reader, servers, app.session.server))
    upgrade = services.prepare(app, options, survey, found, ready, say)
    findings = worst_first([*upgrade.findings, *options.safeguards.findings_for(upgrade.plan)])
    return PreparedUpgrade(
        upgrade.current,
        upgrade.path,
        findings,
        *_judge(findings, options.accept, upgrades=bool(upgrade.path or upgrade.etcd)),
        options.strategy,
        why,
        upgrade.plan,
        upgrade.behind,
        services=upgrade.services,
        etcd=upgrade.etcd,
        api_address=options.api_address,
    )


def _judge(
    findings: Sequence[Finding], accept: Sequence[str], *, upgrades: bool
) -> tuple[tuple[Finding, ...], tuple[str, ...]]:
    """Return the findings that block the run, and the accepted checks. Without a new version, only some count."""
    counting = [f for f in findings if upgrades or f.check in all_checks.ALWAYS]
    return maintenance_findings.unaccepted(counting, accept), tuple(sorted({f.check for f in findings} & set(accept)))


# ---- the plan -------------------------------------------------------------------------------------------------------


def _replacements(
    app: Connection, options: UpgradeOptions, state: KubeadmCluster, path: UpgradePath, files: ReleaseFiles
) -> tuple[Replacement, ...]:
    """Find a new machine for each selected worker that is older than the target version."""
    to = path[-1].to

    def older(name: str) -> bool:
        version = state.hosts[name].installed_version if name in state.hosts else None
        return version is None or version < to

    if early := next((hop.to for hop in path[:-1] if hop.workers), None):
        raise Refused(
            f"the workers are too old for a control plane at {to}",
            remedy=f"upgrade to {minor(early)} first",
            with_flags=(f"--to {minor(early)}",),
        )
    if behind := [name for name in state.control_planes if name not in state.selected and older(name)]:
        raise Refused(
            f"new workers would be newer than {', '.join(behind)}",
            remedy="upgrade the control plane nodes first, or select them too",
        )
    old = [n for n in state.nodes if n.name in state.selected and n.name not in state.control_planes and older(n.name)]
    request = AddRequest(str(to), state.control_planes, accept=tuple(options.accept))
    suffix = version_suffix(to)
    return find_machines(app, old, options.machines, suffix, request, plan=options.name, nodes=state.nodes, files=files)


def _upgrade_nodes(
    options: UpgradeOptions, state: KubeadmCluster, path: UpgradePath, files: ReleaseFiles, tasks: Sequence[HostTask]
) -> list[UpgradeNode]:
    # A trial leaves the workers alone. They are still checked, because `upgrade finish` will upgrade them.
    concerned = [n for n in state.nodes if n.name in state.control_planes or options.trial is not TrialPhase.BEGIN]
    leaders, task_of = leading_nodes(state.etcd), {task.name: task for task in tasks}
    nodes = []
    for name in (node.name for node in concerned):
        is_control_plane, is_selected = name in state.control_planes, name in state.selected
        node = UpgradeNode(
            name, is_control_plane, etcd=False, etcd_leader=name in leaders, upgrade=is_selected, host=task_of.get(name)
        )
        if host := state.hosts.get(name):  # otherwise it is unreachable, which is a finding
            node = replace(
                node,
                etcd="etcd" in host.manifests,
                uses_own_api_server=not is_control_plane or host.uses_own_api_server,
                at=host.installed_version,
                packages=host.source != FILES.name,
                container=host.layout.container,
                files=offers.files_to_send(host, files, path, upgraded=is_selected),
            )
        nodes.append(node)
    return nodes
