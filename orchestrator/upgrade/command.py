"""Prepare an upgrade of Kubernetes: read the cluster and its hosts, run the preflight checks, and make the plan."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.facts import kubeadm, queries
from orchestrator.cluster.facts.emulation import Trial
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.services import API_SERVER, ETCD, ClusterServices
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.drain.maintenance_plan import MaintenanceOptions
from orchestrator.engine.parallel import merge_errors, run_all
from orchestrator.engine.plan import Plan, PlanBuilder
from orchestrator.errors import OrchestratorError, Refused
from orchestrator.etcd.members import EtcdFacts
from orchestrator.etcd.quorum import leading_nodes, read_members
from orchestrator.kube.model import Node
from orchestrator.kube.versions import (
    Stage,
    UpgradePath,
    Version,
    WorkerOrder,
    downgrade,
    minor,
    parse,
    target,
    upgrade_path,
)
from orchestrator.node.add.plan import AddRequest
from orchestrator.node.replace.command import find_machines
from orchestrator.node.replace.machines import version_suffix
from orchestrator.node.replace.plan import Replacement
from orchestrator.output.text import count
from orchestrator.programs.files.locations import ReleaseFiles
from orchestrator.programs.sources import FILES
from orchestrator.steps.stage_files import StageFilesParams
from orchestrator.steps.static_pods import find_misplaced_data
from orchestrator.system.command import HostOptions, HostWork, check_hosts, read_work, resolve_strategy
from orchestrator.system.plan import HostTask, RebootPolicy
from orchestrator.upgrade import offers
from orchestrator.upgrade import plan as planner
from orchestrator.upgrade.offers import NodePackages
from orchestrator.upgrade.preflight import all_checks, distribution
from orchestrator.upgrade.preflight.facts import CLUSTER, Finding, Severity, Situation
from orchestrator.upgrade.services import command as services
from orchestrator.upgrade.services.facts import PlacedService
from orchestrator.upgrade.signing_key import command as signing_key
from orchestrator.upgrade.signing_key.steps import SigningKeyParams
from orchestrator.upgrade.situation import HostSurvey, parse_target, read_situation, select_hosts, survey_hosts
from orchestrator.upgrade.steps import KubeadmParams
from orchestrator.upgrade.trial import facts as trials
from orchestrator.upgrade.trial.facts import TrialPhase
from orchestrator.upgrade.trial.output import WAYS_OUT
from orchestrator.upgrade.trial.plan import FinishBuilder, TrialBuilder
from orchestrator.upgrade.try_data.schema import TriedData

_BUILDERS = {TrialPhase.NONE: planner.UpgradeBuilder, TrialPhase.BEGIN: TrialBuilder, TrialPhase.FINISH: FinishBuilder}


@dataclass(frozen=True, slots=True)
class HookCommand:
    """A command of the user, before or after each node."""

    argv: tuple[str, ...]
    timeout_s: float
    on_node: bool = False  # run the command on the node, as root, instead of on this machine


@dataclass(frozen=True, slots=True)
class UpgradeOptions(MaintenanceOptions):
    """The options of `upgrade plan` and `upgrade apply`."""

    to: str = ""  # a minor or a patch version; "" for the newest patch of the next minor version
    files: tuple[str, ...] = ()  # where the programs for hosts without packages are
    workers: WorkerOrder = WorkerOrder.EACH_HOP
    pause_after: str = ""  # one of `PAUSES`, or ""
    before: HookCommand | None = None
    after: HookCommand | None = None
    hosts: HostOptions | None = None  # updates and reboots of the hosts; None to leave them alone
    options: tuple[str, ...] = ()  # further options of kubeadm
    renews: bool = True  # kubeadm renews certificates
    close_connections: bool = True  # close connections to servers of a control plane that stop
    kubeadm_timeout_s: float = planner.KUBEADM_S  # kubeadm is ended on a node after this time
    trial: TrialPhase = TrialPhase.NONE
    trusted_keys: tuple[str, ...] = ()  # fingerprints of new signing keys of the package repository
    confirm_key: Callable[[str], bool] | None = None  # asks about another such key; None if nobody can answer
    detour: bool = True  # in a trial, another API server gets the new connections of the one that restarts
    # What `prepare` adds:
    trial_since: float | None = None  # when the trial began
    configuration: str = ""  # kubeadm's ClusterConfiguration, as YAML
    replacements: tuple[Replacement, ...] = ()  # the workers that are replaced instead of upgraded


@dataclass(frozen=True, slots=True)
class PreparedUpgrade:
    """The plan of an upgrade, with the findings of the preflight checks."""

    current: Version  # the version of the oldest API server
    hops: UpgradePath
    findings: tuple[Finding, ...]  # all findings, worst first; `unaccepted` has those that forbid the upgrade
    unaccepted: tuple[Finding, ...]
    accepted: tuple[str, ...]
    strategy: str  # the strategy; `why` says why `auto` chose it
    why: str
    plan: Plan
    #: Nodes older than `current` that were not selected, with their versions, if there is nothing to do.
    behind: tuple[str, ...] = ()
    work: HostWork = field(default_factory=HostWork)  # what else is done to hosts
    services: tuple[PlacedService, ...] = ()  # the components that were recognised as services
    etcd: tuple[Version, ...] = ()  # the versions that an etcd that is a service goes through
    trial: Trial | None = None  # the trial that is on
    phase: TrialPhase = TrialPhase.NONE  # what the plan does with a trial
    tried_data: tuple[TriedData, ...] = ()  # what the new API servers made of a copy of the data

    @property
    def renews_keys(self) -> bool:
        """The plan renews a host's copy of the key of the package repository."""
        return any(self.plan.steps_of(SigningKeyParams))


@dataclass(frozen=True, slots=True)
class _UpgradeFacts:
    """What was read of the cluster and its hosts."""

    nodes: tuple[Node, ...]
    hosts: Mapping[str, HostFacts]  # hosts that answered
    unreachable: Mapping[str, OrchestratorError]  # node -> why its host did not answer
    control_planes: tuple[str, ...]  # if a host did not answer, its Node object decides
    selected: tuple[str, ...]  # nodes to upgrade
    current: Version  # the version of the oldest API server
    etcd: EtcdFacts
    configuration: str

    @property
    def planes(self) -> list[HostFacts]:
        """The hosts of control planes that answered."""
        return [self.hosts[name] for name in self.control_planes if name in self.hosts]


def prepare(app: Connection, options: UpgradeOptions, say: Callable[[str], None]) -> PreparedUpgrade:
    """Run the preflight checks and make the plan. Nothing is changed.

    It is an error if the cluster, all control planes or all selected nodes do not answer. A single host that does not
    answer is a finding.
    """
    view = app.reader
    say("reading the cluster")
    if app.settings.dry_run is DryRun.NONE:
        app.check_not_locked()
    nodes = view.nodes()  # workers are upgraded in this order
    if managed := distribution.managed_cluster(nodes):
        text = f"kubeadm does not run this cluster: {managed.name} does ({managed.evidence})"
        raise Refused(text, remedy=managed.remedy)
    known = tuple(node.name for node in nodes)
    if options.nodes and options.trial is TrialPhase.FINISH:
        options = replace(options, nodes=(*options.nodes, *(node.name for node in nodes if node.control_plane)))
    # With --files, names may be those of hosts that are no nodes, which are found later.
    selected = (
        tuple(n for n in known if n in options.nodes)
        if options.files and options.nodes
        else select_hosts(known, options.nodes)
    )
    app.machines.add_nodes(nodes)
    reboots = options.hosts is not None and options.hosts.policy is not RebootPolicy.NEVER
    # Others who work on hosts change what the checks read.
    ready = check_hosts(app, selected, options.accept, say, rebooting=selected if reboots else (), all_answer=False)
    say(f"asking {count(len(nodes), 'host')}")
    survey = survey_hosts(app, nodes)
    found = services.recognise(app, survey, with_files=bool(options.files))
    if found.of(API_SERVER):
        return _prepare_services(app, options, survey, found, ready, say)
    state = _read(app, survey, selected, found)
    select_hosts((*known, *(name for name in found.of(ETCD) if name not in known)), options.nodes)
    trial = trials.find_trial(state.configuration, state.planes)
    if trial and not options.trial:
        return _held_by_trial(state, trial, options)
    if options.trial:
        to = trials.target(options.trial, trial, state.planes, options.to)
        options = replace(options, to=to, trial_since=trial.since if trial else app.clock.wall())
    return replace(_prepare_kubeadm(app, options, survey, found, state, ready, say), trial=trial)


def _prepare_kubeadm(
    app: Connection,
    options: UpgradeOptions,
    survey: HostSurvey,
    found: ClusterServices,
    state: _UpgradeFacts,
    ready: tuple[Finding, ...],
    say: Callable[[str], None],
) -> PreparedUpgrade:
    """Prepare the upgrade of a cluster whose API servers are kubeadm's static pods."""
    view, nodes = app.reader, survey.nodes
    workers = sum(1 for name in state.selected if name not in state.control_planes)
    options, why = resolve_strategy(options, nodes, workers)
    replaces, at_once = options.strategy == "replace", options.strategy == "all-at-once"
    say("reading the files" if options.files else "asking the package repositories")
    wanted = parse_target(options.to, state.current)
    if wanted.line < state.current.line:
        raise downgrade(state.current, wanted)
    # New workers get the packages that the control planes have. What old workers are offered does not matter then.
    asked = state.control_planes if replaces else state.selected
    supplied = [state.hosts[name] for name in asked if name in state.hosts]
    only_for_etcd = found.of(ETCD) and all(host.source != FILES.name for host in supplied)
    offers.check_files_given(supplied, () if only_for_etcd else options.files)
    files = ReleaseFiles(options.files, say)
    etcd = services.read_etcd(app.reader, found, options, files)
    options = replace(options, files=()) if only_for_etcd else options
    packages = _read_packages(view, state, files, options.to, asked)
    keys = signing_key.find_renewals(view, packages, options.trusted_keys, options.confirm_key, app.clock.wall())
    packages = keys.packages
    if replaces:
        options = replace(options, workers=WorkerOrder.LAST)
    path, missing_minor = _upgrade_path(state, options, wanted, packages) if state.selected else ((), "")
    if options.trial is TrialPhase.BEGIN:
        path, etcd = trials.remaining_path(path, state.planes, state.configuration), replace(etcd, path=())
    elif options.trial:
        path = path or (Stage(state.current, workers=True),)
    if replaces:
        options = replace(options, replacements=_replacements(app, options, state, path, files) if path else ())
        state = replace(state, selected=tuple(name for name in state.selected if name in state.control_planes))
    say("running kubeadm's own checks")
    # Hosts that do not answer are a finding already.
    hosts = [node for node in nodes if node.name in state.selected and node.name in state.hosts]
    leaders = leading_nodes(state.etcd)
    work = read_work(view, hosts, options.hosts, state.control_planes, leaders) if options.hosts else HostWork()
    plan = _plan(options, state, path, files, work.targets, etcd, keys)
    situation = replace(
        _situation(app, plan, survey, state, packages, files, path),
        readiness=ready, missing_minor=missing_minor, at_once=at_once, renews=options.renews,
    )  # fmt: skip
    findings = etcd.with_findings(
        app.reader, plan, all_checks.worst_first([*_findings(situation, options.trial), *keys.notes]), say
    )
    return PreparedUpgrade(
        state.current,
        path,
        findings,
        *_judge(findings, options.accept, upgrades=bool(path or etcd.path)),
        options.strategy,
        why,
        plan,
        () if path else _behind(state),
        work,
        etcd.layout.services,
        etcd.path,
        phase=options.trial,
    )


def _held_by_trial(state: _UpgradeFacts, trial: Trial, options: UpgradeOptions) -> PreparedUpgrade:
    """Return an upgrade without steps: a trial has to end first."""
    text = f"no other upgrade starts while the control planes emulate {minor(trial.emulated)}"
    found = (Finding("TrialOn", Severity.FORBIDDEN, CLUSTER, text, WAYS_OUT),)
    plan = planner.upgrade((), (), options)
    return PreparedUpgrade(state.current, (), found, found, (), options.strategy, "", plan, trial=trial)


def _findings(situation: Situation, phase: TrialPhase) -> tuple[Finding, ...]:
    if not phase:
        return all_checks.findings(situation)
    found = all_checks.findings(trials.without_trial_edits(situation))
    return all_checks.worst_first(trials.findings(phase, situation, found))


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
        raise Refused("a trial needs kubeadm, and these API servers are services", remedy="orchestrator upgrade plan")
    workers = [n for n in survey.nodes if n.name not in found.of(API_SERVER) and n.name in (options.nodes or [n.name])]
    options, why = resolve_strategy(options, survey.nodes, len(workers))
    upgrade = services.prepare(app, options, survey, found, ready, say)
    return PreparedUpgrade(
        upgrade.current,
        upgrade.path,
        upgrade.findings,
        *_judge(upgrade.findings, options.accept, upgrades=bool(upgrade.path or upgrade.etcd)),
        options.strategy,
        why,
        upgrade.plan,
        upgrade.behind,
        services=upgrade.services,
        etcd=upgrade.etcd,
    )


def _judge(
    findings: Sequence[Finding], accept: Sequence[str], *, upgrades: bool
) -> tuple[tuple[Finding, ...], tuple[str, ...]]:
    """Return the findings that forbid the run, and the accepted checks. Without a new version, only some count."""
    counting = [f for f in findings if upgrades or f.check in all_checks.ALWAYS]
    return all_checks.unaccepted(counting, accept), tuple(sorted({f.check for f in findings} & set(accept)))


# ---- the cluster and its hosts --------------------------------------------------------------------------------------


def _read(app: Connection, survey: HostSurvey, selected: tuple[str, ...], found: ClusterServices) -> _UpgradeFacts:
    """Read etcd and kubeadm's settings. Raise an error if this upgrade cannot be judged, or is not supported."""
    nodes, hosts, unreachable = survey.nodes, survey.hosts, survey.unreachable

    control_planes = tuple(node.name for node in nodes if (hosts.get(node.name) or node).control_plane)
    for needed in (control_planes, selected):
        _check_answers(needed, unreachable)
    _check_supported(hosts, found)
    known = tuple(name for name in control_planes if name in hosts)
    current, etcd = _current_version(hosts, known), read_members(app.reader, known)
    configuration = app.reader.kubeadm_configuration()
    return _UpgradeFacts(nodes, hosts, unreachable, control_planes, selected, current, etcd, configuration)


def _check_answers(needed: Sequence[str], unreachable: Mapping[str, OrchestratorError]) -> None:
    """Raise the first error if none of these hosts answered."""
    errors = [unreachable[name] for name in needed if name in unreachable]
    if errors and len(errors) == len(needed):
        raise merge_errors(errors)


def _check_supported(hosts: Mapping[str, HostFacts], found: ClusterServices) -> None:
    services.check_reached(found)
    if other := distribution.other_installation(hosts):
        raise Refused(f"kubeadm does not run this cluster: {other.evidence}", remedy=other.remedy)


# ---- versions -------------------------------------------------------------------------------------------------------


def _current_version(hosts: Mapping[str, HostFacts], control_planes: Sequence[str]) -> Version:
    versions = {name: hosts[name].server for name in control_planes}
    unknown = [name for name, version in versions.items() if version is None]
    if unknown or not control_planes:
        raise Refused(
            f"the version of the API server is not known on {', '.join(unknown) or 'any host'}",
            remedy="see that kube-apiserver runs there, from /etc/kubernetes/manifests",
        )
    return min(version for version in versions.values() if version)


def _read_packages(
    view: ClusterReader, state: _UpgradeFacts, files: ReleaseFiles, to: str, nodes: Sequence[str]
) -> NodePackages:
    """Ask what nodes are offered, from the current minor version to the wanted one."""
    current, wanted = state.current, parse_target(to, state.current)
    minors = [f"{current.major}.{number}" for number in range(current.minor, max(current.minor, wanted.minor) + 1)]
    found = offers.read_offers(view, [state.hosts[name] for name in nodes if name in state.hosts], files, minors, to)
    return {name: found.get(name, {}) for name in nodes}


def _upgrade_path(
    state: _UpgradeFacts, options: UpgradeOptions, wanted: Version, packages: NodePackages
) -> tuple[UpgradePath, str]:
    """Return the versions on the way, and the next minor version if no repository offers it."""
    # Versions that all nodes are offered are preferred. If only some nodes are offered one, that is a finding.
    missing = ""
    by_node = [{v for offer in minors.values() for v in offer.versions} for minors in packages.values()]
    common = set.intersection(*by_node) if by_node else set()
    offered = common if wanted.line in {v.line for v in common} else set().union(*by_node)
    if not options.to and wanted.line not in {v.line for v in offered}:
        wanted, missing = state.current, minor(wanted)  # upgrade to the newest patch of the current minor version
    try:
        to = target(options.to or minor(wanted), offered | ({wanted} if wanted == state.current else set()))
    except Refused as err:
        if options.files:
            known = ", ".join(map(str, sorted(offered)))
            text = f"{', '.join(options.files)} has no Kubernetes {options.to or minor(wanted)}"
            remedy = "where neither a path nor stable-MINOR.txt tells the version, name it whole, such as --to 1.37.2"
            raise Refused(text, remedy=f"it has {known}" if known else remedy) from err
        for text in dict.fromkeys(o.error for minors in packages.values() for o in minors.values() if o.error):
            err.add_note(f"the package manager says: {text}")
        raise
    kubelets = [
        state.hosts[n.name].kubelet if n.name in state.hosts else parse(n.kubelet_version)
        for n in state.nodes
        if n.name in state.selected
    ]
    oldest = min((k for k in kubelets if k), default=state.current)
    path = upgrade_path(state.current, to, offered | {to}, workers=options.workers, kubelet=min(oldest, state.current))
    return path, missing


def _behind(state: _UpgradeFacts) -> tuple[str, ...]:
    """Return the nodes that were not selected and are older than the API servers, with their versions."""
    versions = {n.name: parse(n.kubelet_version) for n in state.nodes if n.name not in state.selected}
    return tuple(f"{name} ({version})" for name, version in versions.items() if version and version < state.current)


# ---- preflight ------------------------------------------------------------------------------------------------------


def _situation(
    app: Connection,
    plan: Plan,
    survey: HostSurvey,
    state: _UpgradeFacts,
    packages: NodePackages,
    files: ReleaseFiles,
    path: UpgradePath,
) -> Situation:
    view, hosts, current = app.reader, state.hosts, state.current
    first, last = (path[0].to, path[-1].to) if path else (None, None)
    control_planes = [name for name in state.control_planes if name in hosts]
    selected = [name for name in state.selected if name in hosts]
    checks = (
        run_all(selected, lambda n: offers.run_kubeadm_checks(view, hosts[n], packages, files, first)) if first else {}
    )
    imported = {
        image for step in plan.steps_of(StageFilesParams) for each in step.params.images for image in each.names
    }
    # In the middle of an upgrade, manifests differ from those of another kubeadm without being edited.
    comparable = [name for name in checks if name in control_planes and hosts[name].kubeadm == hosts[name].server]
    options = [option for step in plan.steps_of(KubeadmParams) for option in step.params.options]
    patches = next((option.partition("=")[2] for option in options if option.startswith("--patches=")), "")
    diffs = run_all(comparable, partial(_diff, view, hosts, patches))
    return replace(
        read_situation(app, survey, plan, control_planes, current, path),
        etcd=state.etcd,
        available=packages,
        kubeadm_checks={name: errors for name, (errors, _, _) in checks.items()},
        needed_images={name: images for name, (_, images, _) in checks.items() if images},
        imported_images=frozenset(imported),
        unlisted_images={name: problem for name, (_, _, problem) in checks.items() if problem},
        manifest_diffs={name: diff for name, (diff, _) in diffs.items()},
        not_compared={name: problem for name, (_, problem) in diffs.items() if problem},
        misplaced_data=find_misplaced_data(view, {name: hosts[name] for name in control_planes}, state.configuration),
        addons=_addons(view, hosts, patches, comparable),
        configuration=state.configuration,
        kubelet=view.component_configuration("kubelet") if last else "",
        proxy=view.component_configuration("kube-proxy") if last else "",
        upgrading=state.selected,
    )


def _diff(view: ClusterReader, hosts: Mapping[str, HostFacts], patches: str, name: str) -> tuple[str, str]:
    """Return how manifests differ from what kubeadm would write with these patches, and why the diff is incomplete."""
    try:
        return kubeadm.parse_edited(
            view.ask(name, queries.EDITED, str(hosts[name].server), *([patches] if patches else []))
        )
    except OrchestratorError as err:
        return "", str(err)


def _addons(view: ClusterReader, hosts: Mapping[str, HostFacts], patches: str, names: Sequence[str]) -> str:
    """Have one control plane say what kubeadm would make of the cluster's addons; "" if it does not answer."""
    try:
        return view.ask(names[0], queries.ADDONS, str(hosts[names[0]].server), patches) if names else ""
    except OrchestratorError:
        return ""  # another check reports the host


# ---- the plan -------------------------------------------------------------------------------------------------------


def _replacements(
    app: Connection, options: UpgradeOptions, state: _UpgradeFacts, path: UpgradePath, files: ReleaseFiles
) -> tuple[Replacement, ...]:
    """Find a new machine for each selected worker that is older than the last version on the way."""
    to = path[-1].to

    def older(name: str) -> bool:
        version = state.hosts[name].installed_version if name in state.hosts else None
        return version is None or version < to

    if early := next((hop.to for hop in path[:-1] if hop.workers), None):
        raise Refused(
            f"the workers are too old to wait until the control planes are at {to}",
            remedy=f"upgrade to {minor(early)} first: --to {minor(early)}",
        )
    if behind := [name for name in state.control_planes if name not in state.selected and older(name)]:
        raise Refused(
            f"new workers would be newer than {', '.join(behind)}",
            remedy="upgrade the control planes first, or name them with --nodes, too",
        )
    old = [n for n in state.nodes if n.name in state.selected and n.name not in state.control_planes and older(n.name)]
    request = AddRequest(str(to), state.control_planes, accept=tuple(options.accept))
    suffix = version_suffix(to)
    return find_machines(app, old, options.machines, suffix, request, plan=options.name, nodes=state.nodes, files=files)


def _plan(
    options: UpgradeOptions,
    state: _UpgradeFacts,
    path: UpgradePath,
    files: ReleaseFiles,
    tasks: Sequence[HostTask],
    etcd: services.EtcdUpgrade,
    keys: signing_key.KeyRenewals,
) -> Plan:
    # A trial leaves the workers alone. The preflight checks them all the same: the trial has to be finished.
    concerned = [n for n in state.nodes if n.name in state.control_planes or options.trial is not TrialPhase.BEGIN]
    leaders, task_of = leading_nodes(state.etcd), {task.name: task for task in tasks}
    nodes = [
        planner.UpgradeNode(
            node.name,
            node.name in state.control_planes,
            etcd=host is not None and "etcd" in host.manifests,
            etcd_leader=node.name in leaders,
            uses_own_api_server=node.name not in state.control_planes or host is None or host.uses_own_api_server,
            upgrade=node.name in state.selected,
            at=host.installed_version if host else None,
            host=task_of.get(node.name),
            packages=host is None or host.source != "files",
            files=offers.files_to_send(host, files, path, upgraded=node.name in state.selected) if host else {},
        )
        for node in concerned
        for host in [state.hosts.get(node.name)]
    ]
    # kubeadm ignores names that it does not know.
    options = replace(options, accept=tuple(sorted(options.accept)), configuration=state.configuration)

    def first(build: PlanBuilder) -> None:
        keys.add_steps(build)
        etcd.add_steps(options, path, build)

    return planner.upgrade(nodes, path, options, first, _BUILDERS[options.trial])
