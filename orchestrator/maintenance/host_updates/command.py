"""Prepare `os-upgrade`, `reboot` and `node run`: read the hosts, run the safety checks, and build the plan.

A target (`HostTask`) is the work on one host. Its `reboot` is None if the host is asked after the installation.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from typing import TypeVar

import msgspec

from orchestrator import suggest
from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.facts.queries import CLOCK, REBOOT
from orchestrator.cluster.facts.reboot import parse_reboot
from orchestrator.cluster.facts.units import UNITS, parse_units
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.engine.parallel import attempt_all, merge_errors, run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import HostUnreachable, Refused
from orchestrator.kube import rancher
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version
from orchestrator.maintenance.api_address.facts import ApiAddress
from orchestrator.maintenance.api_address.survey import find_address
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.quorum import leading_hosts, read_members
from orchestrator.maintenance.findings import Finding
from orchestrator.maintenance.health.baseline_steps import NoteBaseline
from orchestrator.maintenance.host_updates import plan as planner
from orchestrator.maintenance.host_updates.command_steps import RunHostCommand
from orchestrator.maintenance.host_updates.containers import find_unbootable
from orchestrator.maintenance.host_updates.facts import HostUpdates, UpdateSelection
from orchestrator.maintenance.host_updates.host_command import (
    HostCommand,
    api_findings,
    etcd_findings,
    has_version,
    is_minor_upgrade,
    skew_findings,
)
from orchestrator.maintenance.host_updates.options import HostOptions, RebootPolicy, SystemOptions
from orchestrator.maintenance.host_updates.package_steps import InstallUpdates, read_updates
from orchestrator.maintenance.host_updates.plan import HostTask, NewWorkers
from orchestrator.maintenance.host_updates.readiness import (
    BUSY_WAIT_S,
    READINESS,
    TRANSIENT,
    automatic_updates,
    cluster_findings,
    host_findings,
)
from orchestrator.maintenance.host_updates.servers import indispensable_servers, quorum_findings
from orchestrator.maintenance.node_membership.add.command import read_version
from orchestrator.maintenance.node_membership.add.plan import AddRequest
from orchestrator.maintenance.node_membership.add.steps import PrepareMachine
from orchestrator.maintenance.node_membership.remove.steps import DeleteNode
from orchestrator.maintenance.node_membership.replace.command import find_machines
from orchestrator.maintenance.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.rolling.command import read_safeguards
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from orchestrator.maintenance.rolling.strategy import choose_strategy
from orchestrator.maintenance.verification.earlier_runs import unfinished_run
from orchestrator.text import names

Options = TypeVar("Options", bound=MaintenanceOptions)

#: How often busy hosts are checked again.
POLL_S = 5.0


@dataclass(frozen=True, slots=True)
class HostWork:
    """The pending updates of each host, and what the run does about them."""

    hosts: Mapping[str, HostUpdates] = field(default_factory=dict)
    targets: tuple[HostTask, ...] = ()
    #: The control plane nodes whose reboot causes API downtime, and the reason.
    outages: tuple[str, ...] = ()
    outage_reason: str = ""
    replaced: Mapping[str, str] = field(default_factory=dict)  # old worker -> its replacement

    @property
    def idle(self) -> bool:
        """Whether there is nothing to do on any host."""
        return all(target.idle for target in self.targets)


@dataclass(frozen=True, slots=True)
class PreparedMaintenance:
    """The plan, and what it does to each host."""

    plan: Plan
    work: HostWork
    strategy: str
    why: str  # why `auto` chose this strategy
    findings: tuple[Finding, ...] = ()  # problems of the hosts and the cluster
    api_address: ApiAddress | None = None


def prepare(app: Connection, options: SystemOptions, say: Callable[[str], None]) -> PreparedMaintenance:
    """Read the hosts and make the plan. Nothing is changed."""
    reader = app.reader
    if app.settings.dry_run is DryRun.NONE:
        app.check_not_locked()
    nodes = {node.name: node for node in reader.nodes()}
    selected = [nodes[name] for name in options.nodes]
    app.machines.add_nodes(selected)
    say(f"Checking {names(options.nodes)}")
    _refuse_unreachable(reader, selected)
    refuse_unfinished(reader, "node run" if options.hosts.command else options.kind, options.nodes, nodes.values())

    control_planes = find_control_planes(reader, nodes, options.nodes)
    selected_control_planes = set(control_planes) & set(options.nodes)
    etcd = read_members(reader, control_planes) if selected_control_planes else EtcdFacts()
    etcd_leaders = leading_hosts(reader, control_planes, etcd)

    worker_count = sum(1 for node in selected if node.name not in control_planes)
    options, strategy_reason = resolve_strategy(options, nodes.values(), worker_count)
    replaces_workers = options.strategy == "replace"
    work = read_work(reader, selected, options.hosts, control_planes, etcd_leaders, replaces_workers=replaces_workers)
    if rancher.distribution(selected) and len(control_planes) > 1:
        work = _with_rancher_outages(work, nodes, etcd)
    new_workers = None
    if replaces_workers:
        new_workers = _new_workers(app, options, work, nodes, ReleaseFiles(options.files, say))
        work = replace(work, replaced={each.old: each.new.name for each in new_workers.replacements})

    at_once = min(worker_count, options.max_unavailable)
    unfinished = unfinished_run(options.kind, app.session.server)
    safeguards = read_safeguards(
        reader, options.settings, nodes.values(), max_unavailable=at_once, unfinished=unfinished
    )
    address = None
    if len(control_planes) > 1 and any(target.control_plane and not target.idle for target in work.targets):
        address = find_address(reader, control_planes, app.session.server)
    options = replace(options, safeguards=safeguards, api_address=address)

    plan = planner.system(work.targets, control_planes, options, new_workers)
    findings = _run_checks(
        app, options, work, nodes=nodes, control_planes=control_planes, etcd=etcd, plan=plan, say=say
    )
    return PreparedMaintenance(
        plan=plan, work=work, strategy=options.strategy, why=strategy_reason, findings=findings, api_address=address
    )


def _with_rancher_outages(work: HostWork, nodes: Mapping[str, Node], etcd: EtcdFacts) -> HostWork:
    """Recompute the API downtime for k3s or RKE2, whose servers may run only etcd or only the API server."""
    needed = indispensable_servers(nodes.values(), etcd)
    outages = tuple(target.name for target in work.targets if target.name in needed and target.may_reboot)
    return replace(work, outages=outages, outage_reason="no other server can take over")


def _run_checks(
    app: Connection,
    options: SystemOptions,
    work: HostWork,
    *,
    nodes: Mapping[str, Node],
    control_planes: Sequence[str],
    etcd: EtcdFacts,
    plan: Plan,
    say: Callable[[str], None],
) -> tuple[Finding, ...]:
    """Run the safety checks for the hosts that are changed in place."""
    targets = [target for target in work.targets if not target.idle and target.name not in work.replaced]
    rebooting = [target.name for target in targets if target.may_reboot]
    stopping = [nodes[target.name] for target in targets if target.restarts_node_services or target.may_reboot]

    findings = list(check_hosts(app, [target.name for target in targets], options.accept, say, rebooting=rebooting))
    findings += quorum_findings(stopping, etcd)
    findings += options.safeguards.findings_for(plan)
    command = options.hosts.command
    if command and command.kubelet_version:
        changed = [nodes[target.name] for target in targets]
        control_plane_nodes = [nodes[name] for name in control_planes]
        findings += _upgrade_findings(app.reader, command.kubelet_version, changed, control_plane_nodes, etcd)

    # Installing updates also completes an interrupted installation.
    repaired = {target.name for target in targets if target.updates}
    return tuple(
        finding for finding in findings if not (finding.check == "UnfinishedPackages" and finding.where in repaired)
    )


def _upgrade_findings(
    reader: ClusterReader, wanted: Version, changed: Sequence[Node], control_planes: Sequence[Node], etcd: EtcdFacts
) -> Iterator[Finding]:
    """Check a command that installs this version of Kubernetes on the `changed` nodes."""
    yield from skew_findings(wanted, changed, (node for node in control_planes if node not in changed))
    servers = [node for node in control_planes if node in changed]
    if is_minor_upgrade(wanted, servers):
        yield from api_findings(wanted, reader.deprecated_apis_in_use())
        yield from etcd_findings(wanted, servers, etcd)


def work_of(plan: Plan) -> HostWork:
    """Reconstruct from a stored plan what it does on each host, in enough detail for the run's final summary."""
    updates = {step.node: step.params.updates for step in plan.steps_of(InstallUpdates.Params)}
    commands = {
        step.node: HostCommand(step.params.argv, step.params.run_timeout_s)
        for step in plan.steps_of(RunHostCommand.Params)
    }
    old = [step.node for step in plan.steps_of(DeleteNode.Params)]
    new = [step.node for step in plan.steps_of(PrepareMachine.Params)]
    targets = tuple(
        HostTask(step.node, reboot=None, updates=updates.get(step.node, ()), command=commands.get(step.node))
        for step in plan.steps_of(NoteBaseline.Params)
    )
    return HostWork(targets=targets, replaced=dict(zip(old, new, strict=True)))


def _refuse_unreachable(reader: ClusterReader, selected: Sequence[Node]) -> None:
    """Raise for hosts that are off, before one query after another waits for them."""

    def reach(node: Node) -> None:
        answer = reader.ask_whether_up(node.name)
        if answer.alive:
            return
        if not node.ready:
            remedy = f"power it on, or check the connection: {suggest.orchestrator('hosts check', node.name)}"
            raise HostUnreachable(answer.text, remedy=remedy)
        reader.ask(node.name, CLOCK)  # the node is Ready, so try again: any query gets the usual retries

    failed = {outcome.item.name: outcome.error for outcome in attempt_all(selected, reach) if outcome.error}
    if not failed:
        return
    error = merge_errors(list(failed.values()))
    if len(failed) < len(selected):
        error.remedy += f"\nor continue without {names(list(failed))}"
        error.with_flags = tuple(f"--skip-node {name}" for name in failed)
    raise error


def find_control_planes(reader: ClusterReader, nodes: Mapping[str, Node], selected: Sequence[str]) -> tuple[str, ...]:
    """Return the nodes that run etcd or an API server, and so must be taken out of service one at a time.

    Unlabeled nodes are recognized by their services. Unselected hosts are only checked if a selected one is unlabeled.
    """
    control_planes = {name for name, node in nodes.items() if node.control_plane or rancher.ETCD_ROLE in node.roles}

    def runs_control_plane(name: str) -> bool:
        return name in control_planes or parse_units(reader.ask(name, UNITS)).control_plane

    results = run_all(selected, runs_control_plane)
    unlabeled = {name for name in selected if results[name] and name not in control_planes}
    if unlabeled:
        others = attempt_all([name for name in nodes if name not in selected], runs_control_plane)
        control_planes |= unlabeled
        control_planes |= {outcome.item for outcome in others if outcome.value}
    return tuple(name for name in nodes if name in control_planes)


def resolve_strategy(options: Options, nodes: Iterable[Node], workers: int) -> tuple[Options, str]:
    """Return the options with the strategy for this number of workers, and the reason if `auto` chose it."""
    schedulable = sum(1 for node in nodes if not node.unschedulable and not node.taints)
    strategy, why = choose_strategy(options.strategy, workers, schedulable, machines=bool(options.machines))
    all_at_once = strategy == "all-at-once"  # all workers are drained together, ignoring PDBs
    flags = msgspec.structs.replace(options.flags, disable_eviction=all_at_once)
    size = max(1, workers) if all_at_once else options.max_unavailable
    return replace(options, strategy=strategy, flags=flags, max_unavailable=size), why


def check_hosts(
    app: Connection,
    names: Sequence[str],
    accept: Collection[str],
    say: Callable[[str], None],
    *,
    rebooting: Collection[str],
    require_reachable: bool = True,
) -> tuple[Finding, ...]:
    """Find what a reboot would break, and other activity on the hosts. Except in a dry run, wait for that to finish.

    Without `require_reachable`, unreachable hosts are skipped.
    """
    if not names:
        return ()
    deadline = app.clock.now() + BUSY_WAIT_S
    reported = ""
    while True:
        findings = _read_findings(app, names, rebooting, skip_unreachable=not require_reachable)
        busy = [f"{f.where}: {f.text}" for f in findings if f.check in TRANSIENT and f.check not in accept]
        if not busy or app.settings.dry_run is not DryRun.NONE or app.clock.now() >= deadline:
            return tuple(findings)
        if busy[0] != reported:
            reported = busy[0]
            say(f"Waiting for {reported}")
        app.clock.sleep(POLL_S)


def _read_findings(
    app: Connection, hosts: Sequence[str], rebooting: Collection[str], *, skip_unreachable: bool
) -> list[Finding]:
    outcomes = attempt_all(hosts, lambda name: app.reader.ask(name, READINESS))
    errors = [outcome.error for outcome in outcomes if outcome.error]
    if errors and not skip_unreachable:
        raise merge_errors(errors)
    outputs = {outcome.item: outcome.value or "" for outcome in outcomes}
    nodes = {node.name: node for node in app.reader.nodes()}
    findings = list(cluster_findings(nodes.values(), app.reader.workloads(), app.clock.wall()))
    findings += automatic_updates(outputs)
    for name, output in outputs.items():
        findings += host_findings(nodes[name], output, reboots=name in rebooting)
    return findings


def _new_workers(
    app: Connection, options: SystemOptions, work: HostWork, nodes: Mapping[str, Node], files: ReleaseFiles
) -> NewWorkers:
    old = [nodes[target.name] for target in work.targets if not target.control_plane and not target.idle]
    suffix = f"{datetime.fromtimestamp(app.clock.wall(), UTC):%Y%m%d-%H%M}"
    control_planes = tuple(node.name for node in nodes.values() if node.control_plane and node.ready)
    version = read_version(app.reader, control_planes) if old else ""
    request = AddRequest(version, control_planes, accept=options.accept)
    replacements = find_machines(
        app, old, options.machines, suffix, request, plan=options.name, nodes=tuple(nodes.values()), files=files
    )
    return NewWorkers(
        replacements=replacements,
        machines=options.machines,
        request=request,
        selection=options.hosts.selection or UpdateSelection(),
        # Assume that the new machines are like the old ones.
        reboots=options.hosts.policy is not RebootPolicy.NEVER and not _reboot_refusals(app.reader, old, options.hosts),
    )


def read_work(
    reader: ClusterReader,
    nodes: Sequence[Node],
    options: HostOptions,
    control_planes: Sequence[str],
    etcd_leaders: Collection[str],
    *,
    replaces_workers: bool = False,
) -> HostWork:
    """Read what the hosts of `nodes` need. Refuse a reboot that cannot work. Replaced workers are not rebooted."""
    staying = [node for node in nodes if node.name in control_planes or not replaces_workers]
    reboot_refusals = _reboot_refusals(reader, staying, options) if options.policy is not RebootPolicy.NEVER else {}
    hosts = run_all([node.name for node in nodes], partial(_read_host, reader, options, reboot_refusals))
    targets = []
    versions = {node.name: node.kubelet_version for node in nodes}
    for name, host in hosts.items():
        reboot = planner.needs_reboot(host, options.policy)
        if reboot and name in reboot_refusals:
            raise reboot_refusals[name]
        target = HostTask(
            name,
            reboot=False if name in reboot_refusals else reboot,
            updates=tuple(f"{update.name}={update.new}" for update in host.updates),
            restarts_node_services=bool(host.disruptive_packages),
            control_plane=name in control_planes,
            etcd_leader=name in etcd_leaders,
        )
        if options.command:
            target = _with_command(target, options, versions[name], can_reboot=name not in reboot_refusals)
        targets.append(target)
    reason = _why_reboot_stops_api(control_planes, etcd_leaders)
    outages = tuple(target.name for target in targets if reason and target.control_plane and target.may_reboot)
    return HostWork(hosts, tuple(targets), outages, reason)


def _why_reboot_stops_api(control_planes: Sequence[str], etcd_leaders: Collection[str]) -> str:
    if len(control_planes) == 1:
        return "the only control plane node"
    has_stacked_etcd = bool(etcd_leaders)
    if len(control_planes) == 2 and has_stacked_etcd:
        return "etcd needs both of its members"
    return ""


def _with_command(target: HostTask, options: HostOptions, kubelet: str, *, can_reboot: bool) -> HostTask:
    """Add the user's command, unless the node already has the version that it installs."""
    wanted = options.command.kubelet_version if options.command else None
    if wanted and has_version(kubelet, wanted):
        return replace(target, reboot=False)
    asks_afterwards = options.policy is RebootPolicy.IF_REQUIRED and can_reboot
    return replace(
        target, command=options.command, restarts_node_services=True, reboot=None if asks_afterwards else target.reboot
    )


def _read_host(
    reader: ClusterReader, options: HostOptions, reboot_refusals: Mapping[str, Refused], name: str
) -> HostUpdates:
    """Return the host's pending updates, and whether it already needs a reboot."""
    if options.selection:
        return read_updates(reader, name, options.selection)
    if options.policy is not RebootPolicy.IF_REQUIRED or options.command:
        return HostUpdates(system="")  # nothing to ask: the policy decides, or the host is asked after the command
    answer = parse_reboot(reader.ask(name, REBOOT))
    if answer.required is None:
        raise reboot_refusals.get(name) or Refused(
            f"{name}: cannot determine whether it needs a reboot: {answer.unknown}",
            remedy=f"fix that on {name}, or reboot it anyway: {suggest.orchestrator('reboot', name)}",
        )
    return HostUpdates(system="", reboot_pending=answer.required, packages_requiring_reboot=answer.packages)


def _reboot_refusals(reader: ClusterReader, nodes: Sequence[Node], options: HostOptions) -> dict[str, Refused]:
    """Return the error for each of these nodes whose host must not be rebooted."""
    no_reboot_flags = ("--reboot", "never") if options.selection or options.command else ()
    containers = find_unbootable(reader, [node.name for node in nodes])
    reboot_refusals = {}
    for node in nodes:
        if node.name in containers:
            problem = f"{node.name} cannot reboot: it is a container that shares its host's kernel"
            remedy = f"exclude it with --skip-node {node.name}"
        elif options.is_local(node):
            problem = f"{node.name} cannot reboot while this command is running on it"
            remedy = f"run the command on another machine, or exclude the node with --skip-node {node.name}"
        else:
            continue
        if no_reboot_flags:
            remedy += "; or update it without a reboot"
        reboot_refusals[node.name] = Refused(problem, remedy=remedy, with_flags=no_reboot_flags)
    return reboot_refusals
