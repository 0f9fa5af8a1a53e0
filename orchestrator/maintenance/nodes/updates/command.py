"""Prepare `os-upgrade`, `reboot` and `node run`: read the hosts, run the safety checks, and build the plan."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial

import msgspec

from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.engine.parallel import attempt_all, merge_errors
from orchestrator.engine.plan import Plan
from orchestrator.errors import OrchestratorError, Refused
from orchestrator.kube import rancher
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version
from orchestrator.maintenance.etcd.disk_check import slow_disk_findings
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.quorum import leading_hosts, read_members
from orchestrator.maintenance.health.gates.baseline_steps import NoteBaseline
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.maintenance.kubeadm.api_address.output import reboots_cause_downtime
from orchestrator.maintenance.kubeadm.api_address.survey import find_address
from orchestrator.maintenance.kubeadm.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.kubeadm.shared_checks import UNFINISHED_PACKAGES
from orchestrator.maintenance.nodes.membership.add.command import joinable_version
from orchestrator.maintenance.nodes.membership.add.plan import AddRequest
from orchestrator.maintenance.nodes.membership.add.steps import PrepareMachine
from orchestrator.maintenance.nodes.membership.remove.steps import DeleteNode
from orchestrator.maintenance.nodes.membership.replace.command import find_machines
from orchestrator.maintenance.nodes.updates import plan as planner
from orchestrator.maintenance.nodes.updates.command_steps import RunHostCommand
from orchestrator.maintenance.nodes.updates.control_planes import find_control_planes
from orchestrator.maintenance.nodes.updates.facts import HostUpdates, UpdateSelection
from orchestrator.maintenance.nodes.updates.host_command import (
    HostCommand,
    api_findings,
    etcd_findings,
    is_minor_upgrade,
    skew_findings,
)
from orchestrator.maintenance.nodes.updates.host_needs import (
    decide_reboot,
    find_reboot_refusals,
    pending_command,
    read_host_updates,
)
from orchestrator.maintenance.nodes.updates.options import HostOptions, RebootPolicy, SystemOptions
from orchestrator.maintenance.nodes.updates.package_steps import InstallUpdates
from orchestrator.maintenance.nodes.updates.plan import REBOOT_IF_REQUIRED, HostTask, NewWorkers
from orchestrator.maintenance.nodes.updates.readiness import (
    BUSY_WAIT_S,
    READINESS,
    TRANSIENT,
    automatic_updates,
    cluster_findings,
    host_findings,
)
from orchestrator.maintenance.nodes.updates.servers import indispensable_servers, quorum_findings
from orchestrator.maintenance.nodes.updates.unreachable_hosts import refuse_unreachable
from orchestrator.maintenance.preflight import Finding, refuse_unaccepted, unaccepted
from orchestrator.maintenance.rolling.command import read_safeguards
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from orchestrator.maintenance.rolling.strategy import choose_strategy
from orchestrator.maintenance.runs.stored.earlier_runs import unfinished_run
from orchestrator.messages.text import names

#: How often busy hosts are checked again.
POLL_S = 5.0


@dataclass(frozen=True, slots=True)
class HostWork:
    """The pending updates of each host, and what the run does about them."""

    updates_by_host: Mapping[str, HostUpdates] = field(default_factory=dict)
    tasks: tuple[HostTask, ...] = ()
    #: The control plane nodes whose reboot causes API downtime, and the reason.
    api_downtime_nodes: tuple[str, ...] = ()
    outage_reason: str = ""
    replaced: Mapping[str, str] = field(default_factory=dict)  # old worker -> its replacement
    findings: tuple[Finding, ...] = ()  # why hosts cannot be updated or rebooted; errors always block the run

    @property
    def nothing_to_do(self) -> bool:
        """Whether there is nothing to do on any host."""
        return all(task.idle for task in self.tasks)


@dataclass(frozen=True, slots=True)
class PreparedMaintenance:
    """The plan, and what it does to each host."""

    plan: Plan
    work: HostWork
    strategy: str
    strategy_reason: str  # why `auto` chose this strategy
    findings: tuple[Finding, ...] = ()  # problems of the hosts and the cluster
    api_address: ApiAddress | None = None

    @property
    def has_api_downtime(self) -> bool:
        """Whether a reboot may take the API down, or make its address unreachable."""
        rebooting = [task.name for task in self.work.tasks if task.may_reboot]
        return bool(self.work.api_downtime_nodes) or reboots_cause_downtime(self.api_address, rebooting)


@dataclass(frozen=True, slots=True)
class _Cluster:
    """All nodes, selected or not, and their roles."""

    nodes: Mapping[str, Node]
    control_planes: tuple[str, ...]
    etcd: EtcdFacts  # empty unless a control plane node is selected
    etcd_leaders: Collection[str]


def prepare(app: Connection, options: SystemOptions, say: Callable[[str], None]) -> PreparedMaintenance:
    """Read the hosts and make the plan. Nothing is changed."""
    reader = app.reader
    if app.settings.dry_run is DryRun.NONE:
        app.check_not_locked()
    nodes = {node.name: node for node in reader.nodes()}
    selected = [nodes[name] for name in options.nodes]
    app.machines.add_nodes(selected)
    say(f"Checking {names(options.nodes)}")
    refuse_unreachable(reader, selected)
    refuse_unfinished(
        reader, "node run" if options.host_options.command else options.kind, options.nodes, nodes.values()
    )

    cluster = _read_cluster(reader, nodes, options.nodes)
    worker_count = sum(1 for node in selected if node.name not in cluster.control_planes)
    options, strategy_reason = resolve_strategy(options, nodes.values(), worker_count)
    work = _read_selected_work(reader, selected, cluster, options)
    new_workers = None
    if options.strategy == "replace":
        # Refuse early, because finding the new workers may download their binaries.
        refuse_unaccepted(work.findings, options.accept, options.noun)
        new_workers = _new_workers(app, options, work, nodes, ReleaseFiles(options.files, say))
        work = replace(work, replaced={each.old: each.new.name for each in new_workers.replacements})

    try:
        options = _with_safeguards(app, options, cluster, work, worker_count)
        plan = planner.build_plan(work.tasks, cluster.control_planes, options, new_workers)
        findings = _run_checks(app, options, work, cluster, plan=plan, say=say)
    except OrchestratorError as err:
        _refuse_despite_error(work.findings, err, options.noun)
        raise
    return PreparedMaintenance(plan, work, options.strategy, strategy_reason, findings, options.api_address)


def _refuse_despite_error(findings: Sequence[Finding], error: OrchestratorError, noun: str) -> None:
    """If problems were found before an error ended the checks, refuse the run, and list both."""

    def until_the_error() -> Iterator[Finding]:
        yield from findings
        raise error

    if findings:
        refuse_unaccepted(until_the_error(), (), noun)


def _read_cluster(reader: ClusterReader, nodes: Mapping[str, Node], selected: Sequence[str]) -> _Cluster:
    control_planes = find_control_planes(reader, nodes, selected)
    touches_control_plane = any(name in control_planes for name in selected)
    etcd = read_members(reader, control_planes) if touches_control_plane else EtcdFacts()
    return _Cluster(nodes, control_planes, etcd, etcd_leaders=leading_hosts(reader, control_planes, etcd))


def _read_selected_work(
    reader: ClusterReader, selected: Sequence[Node], cluster: _Cluster, options: SystemOptions
) -> HostWork:
    replaces_workers = options.strategy == "replace"
    work = _read_work(
        reader,
        selected,
        options.host_options,
        cluster.control_planes,
        cluster.etcd_leaders,
        noun=options.noun,
        replaces_workers=replaces_workers,
    )
    if rancher.distribution(selected):  # k3s and RKE2 take their own snapshots
        has_several_servers = len(cluster.control_planes) > 1
        return _with_rancher_api_downtime(work, cluster.nodes, cluster.etcd) if has_several_servers else work
    return _with_snapshot(work, cluster) if options.takes_snapshot else work


def _with_snapshot(work: HostWork, cluster: _Cluster) -> HostWork:
    """Ask for a snapshot before the only etcd member reboots: if its disk does not come back, there is no copy."""
    voters = sum(not member.learner for member in cluster.etcd.members)
    if voters != 1:
        return work
    tasks = (replace(task, needs_snapshot=task.etcd_leader and task.may_reboot) for task in work.tasks)
    return replace(work, tasks=tuple(tasks))


def _with_safeguards(
    app: Connection, options: SystemOptions, cluster: _Cluster, work: HostWork, worker_count: int
) -> SystemOptions:
    """Add the safeguards around each node: custom health checks, and waits for load balancers and volume detachment.

    If the run stops one of several API servers, also add how clients reach the API.
    """
    at_once = min(worker_count, options.max_unavailable)
    unfinished = unfinished_run(options.kind, app)
    safeguards = read_safeguards(
        app.reader, options.settings, cluster.nodes.values(), max_unavailable=at_once, unfinished=unfinished
    )
    address = None
    if len(cluster.control_planes) > 1 and any(task.control_plane and not task.idle for task in work.tasks):
        address = find_address(app.reader, cluster.control_planes, app.session.server)
    return replace(options, safeguards=safeguards, api_address=address)


def _with_rancher_api_downtime(work: HostWork, nodes: Mapping[str, Node], etcd: EtcdFacts) -> HostWork:
    """Recompute the API downtime for k3s or RKE2, whose servers may run only etcd or only the API server."""
    needed = indispensable_servers(nodes.values(), etcd)
    downtime_nodes = tuple(task.name for task in work.tasks if task.name in needed and task.may_reboot)
    return replace(work, api_downtime_nodes=downtime_nodes, outage_reason="no other server can take over")


def _run_checks(
    app: Connection,
    options: SystemOptions,
    work: HostWork,
    cluster: _Cluster,
    *,
    plan: Plan,
    say: Callable[[str], None],
) -> tuple[Finding, ...]:
    """Run the safety checks for the hosts that are changed in place."""
    nodes = cluster.nodes
    tasks = [task for task in work.tasks if not task.idle and task.name not in work.replaced]
    rebooting = [task.name for task in tasks if task.may_reboot]
    stopping = [nodes[task.name] for task in tasks if task.restarts_node_services or task.may_reboot]

    cannot_start = bool(unaccepted(work.findings, ()))
    not_awaited = TRANSIENT if cannot_start else options.accept
    findings = [*work.findings, *check_hosts(app, [task.name for task in tasks], not_awaited, say, rebooting=rebooting)]
    findings += quorum_findings(stopping, cluster.etcd)
    findings += slow_disk_findings(app.reader, (node.name for node in stopping if node.name in cluster.control_planes))
    findings += options.safeguards.findings_for(plan)
    command = options.host_options.command
    if command and command.kubelet_version:
        changed = [nodes[task.name] for task in tasks]
        control_plane_nodes = [nodes[name] for name in cluster.control_planes]
        findings += _upgrade_findings(app.reader, command.kubelet_version, changed, control_plane_nodes, cluster.etcd)

    # Installing updates also completes an interrupted installation.
    repaired = {task.name for task in tasks if task.updates}
    return tuple(
        finding for finding in findings if not (finding.check == UNFINISHED_PACKAGES.name and finding.where in repaired)
    )


def _upgrade_findings(
    reader: ClusterReader, wanted: Version, changed: Sequence[Node], control_planes: Sequence[Node], etcd: EtcdFacts
) -> Iterator[Finding]:
    """Check a command that installs this version of Kubernetes on the `changed` nodes."""
    upgraded_control_planes = [node for node in control_planes if node in changed]
    unchanged_control_planes = [node for node in control_planes if node not in changed]
    yield from skew_findings(wanted, changed, unchanged_control_planes)
    if is_minor_upgrade(wanted, upgraded_control_planes):
        yield from api_findings(wanted, reader.deprecated_apis_in_use())
        yield from etcd_findings(wanted, upgraded_control_planes, etcd)


def work_of(plan: Plan) -> HostWork:
    """Reconstruct from a stored plan what it does on each host, in enough detail for the run's final summary."""
    updates = {step.node: step.params.updates for step in plan.steps_of(InstallUpdates.Params)}
    commands = {
        step.node: HostCommand(step.params.argv, step.params.run_timeout_s)
        for step in plan.steps_of(RunHostCommand.Params)
    }
    # Every node that is maintained has exactly one baseline step.
    nodes = [step.node for step in plan.steps_of(NoteBaseline.Params)]
    tasks = tuple(
        HostTask(node, REBOOT_IF_REQUIRED, updates=updates.get(node, ()), command=commands.get(node)) for node in nodes
    )
    # Old nodes are deleted in the order in which their replacements are prepared.
    old = [step.node for step in plan.steps_of(DeleteNode.Params)]
    new = [step.node for step in plan.steps_of(PrepareMachine.Params)]
    return HostWork(tasks=tasks, replaced=dict(zip(old, new, strict=True)))


def resolve_strategy[Options: MaintenanceOptions](
    options: Options, nodes: Iterable[Node], workers: int
) -> tuple[Options, str]:
    """Return the options with the strategy for this number of workers, and the reason if `auto` chose it."""
    schedulable = sum(1 for node in nodes if not node.unschedulable and not node.taints)
    strategy, why = choose_strategy(options.strategy, workers, schedulable, machines=bool(options.machines))
    all_at_once = strategy == "all-at-once"  # all workers are drained together, ignoring PDBs
    flags = msgspec.structs.replace(options.drain_params, disable_eviction=all_at_once)
    size = max(1, workers) if all_at_once else options.max_unavailable
    return replace(options, strategy=strategy, drain_params=flags, max_unavailable=size), why


def check_hosts(
    app: Connection,
    hosts: Sequence[str],
    accept: Collection[str],
    say: Callable[[str], None],
    *,
    rebooting: Collection[str],
    require_reachable: bool = True,
) -> tuple[Finding, ...]:
    """Find what a reboot would break, and other activity on the hosts. Except in a dry run, wait for that to finish.

    Without `require_reachable`, unreachable hosts are skipped.
    """
    if not hosts:
        return ()
    deadline = app.clock.now() + BUSY_WAIT_S
    reported = ""
    while True:
        findings = _read_findings(app, hosts, rebooting, require_reachable=require_reachable)
        busy = [f"{f.where}: {f.text}" for f in unaccepted(findings, accept) if f.check in TRANSIENT]
        if not busy or app.settings.dry_run is not DryRun.NONE or app.clock.now() >= deadline:
            return tuple(findings)
        if busy[0] != reported:
            reported = busy[0]
            say(f"Waiting for {reported}")
        app.clock.sleep(POLL_S)


def _read_findings(
    app: Connection, hosts: Sequence[str], rebooting: Collection[str], *, require_reachable: bool
) -> list[Finding]:
    outcomes = attempt_all(hosts, lambda name: app.reader.ask(name, READINESS))
    errors = [outcome.error for outcome in outcomes if outcome.error]
    if errors and require_reachable:
        raise merge_errors(errors)
    outputs = {outcome.item: outcome.value or "" for outcome in outcomes}
    nodes = {node.name: node for node in app.reader.nodes()}
    findings = list(cluster_findings(nodes.values(), app.reader.workloads(), app.clock.wall()))
    findings += automatic_updates(outputs)
    for name, output in outputs.items():
        if name not in nodes:
            raise Refused(f"node {name} was deleted while its host was checked", remedy="run the command again")
        findings += host_findings(nodes[name], output, reboots=name in rebooting)
    return findings


def _new_workers(
    app: Connection, options: SystemOptions, work: HostWork, nodes: Mapping[str, Node], files: ReleaseFiles
) -> NewWorkers:
    old = [nodes[task.name] for task in work.tasks if not task.control_plane and not task.idle]
    suffix = f"{datetime.fromtimestamp(app.clock.wall(), UTC):%Y%m%d-%H%M}"
    ready_control_planes = tuple(node.name for node in nodes.values() if node.control_plane and node.ready)
    version = joinable_version(app.reader, ready_control_planes) if old else ""
    request = AddRequest(version, ready_control_planes, accept=options.accept)
    replacements = find_machines(
        app, old, options.machines, suffix, request, plan_name=options.name, nodes=tuple(nodes.values()), files=files
    )
    may_reboot = False
    if options.host_options.policy is not RebootPolicy.NEVER:
        # The new machines may not exist yet, so ask the old ones, and assume that they are alike.
        may_reboot = not find_reboot_refusals(app.reader, old, options.host_options)
    return NewWorkers(
        replacements=replacements,
        machines=options.machines,
        request=request,
        selection=options.host_options.selection or UpdateSelection(),
        reboots=may_reboot,
    )


def read_work(
    reader: ClusterReader,
    nodes: Sequence[Node],
    options: HostOptions,
    control_planes: Sequence[str],
    etcd_leaders: Collection[str],
) -> HostWork:
    """Read what the hosts need during a Kubernetes upgrade. Refuse updates and reboots that cannot work."""
    noun = "the upgrade"
    work = _read_work(reader, nodes, options, control_planes, etcd_leaders, noun=noun)
    refuse_unaccepted(work.findings, (), noun)
    return work


def _read_work(
    reader: ClusterReader,
    nodes: Sequence[Node],
    options: HostOptions,
    control_planes: Sequence[str],
    etcd_leaders: Collection[str],
    *,
    noun: str,
    replaces_workers: bool = False,
) -> HostWork:
    """Read what the hosts of `nodes` need. Replaced workers are not rebooted."""
    updated_in_place = [node for node in nodes if node.name in control_planes or not replaces_workers]
    reboot_refusals = (
        find_reboot_refusals(reader, updated_in_place, options) if options.policy is not RebootPolicy.NEVER else {}
    )
    outcomes = attempt_all([node.name for node in nodes], partial(read_host_updates, reader, options, reboot_refusals))
    updates_by_host = {outcome.item: outcome.value for outcome in outcomes if outcome.value}
    tasks = []
    findings: list[Finding] = []
    versions = {node.name: node.kubelet_version for node in nodes}
    for name, host in updates_by_host.items():
        command = pending_command(options.command, versions[name])
        reboot = decide_reboot(host, options, runs_command=command is not None)
        findings += host.findings
        if name in reboot_refusals:
            if reboot is True:  # it is definitely needed
                findings.append(reboot_refusals[name])
            reboot = False
        task = HostTask(
            name,
            reboot=reboot,
            updates=tuple(f"{update.name}={update.new}" for update in host.updates),
            restarts_node_services=bool(host.disruptive_packages) or command is not None,
            control_plane=name in control_planes,
            etcd_leader=name in etcd_leaders,
            command=command,
        )
        tasks.append(task)
    if errors := [outcome.error for outcome in outcomes if outcome.error]:
        error = merge_errors(errors)
        _refuse_despite_error(findings, error, noun)
        raise error
    work = HostWork(updates_by_host=updates_by_host, tasks=tuple(tasks), findings=tuple(findings))
    if reason := _why_reboot_stops_api(control_planes, etcd_leaders):
        downtime_nodes = tuple(task.name for task in tasks if task.control_plane and task.may_reboot)
        return replace(work, api_downtime_nodes=downtime_nodes, outage_reason=reason)
    return work


def _why_reboot_stops_api(control_planes: Sequence[str], etcd_leaders: Collection[str]) -> str:
    if len(control_planes) == 1:
        return "the only control plane node"
    has_stacked_etcd = bool(etcd_leaders)
    if len(control_planes) == 2 and has_stacked_etcd:
        return "etcd needs both of its members"
    return ""
