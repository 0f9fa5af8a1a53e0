"""Prepare `os-upgrade` and `reboot`: read what the hosts need, refuse what is impossible, and make the plan."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from typing import TypeVar

import msgspec

from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.facts.queries import REBOOT
from orchestrator.cluster.facts.reboot import parse_reboot
from orchestrator.cluster.facts.units import UNITS, parse_units
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.drain.maintenance_plan import MaintenanceOptions
from orchestrator.drain.strategy import choose_strategy
from orchestrator.engine.parallel import attempt_all, merge_errors, run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import Refused
from orchestrator.etcd.members import EtcdFacts
from orchestrator.etcd.quorum import leading_hosts, read_members
from orchestrator.hosts.local import shares_kernel
from orchestrator.kube import rancher
from orchestrator.kube.model import Node
from orchestrator.node.add.command import read_version
from orchestrator.node.add.plan import AddRequest
from orchestrator.node.replace.command import find_machines
from orchestrator.programs.files.locations import ReleaseFiles
from orchestrator.system import plan as planner
from orchestrator.system.containers import find_unbootable
from orchestrator.system.facts import HostUpdates, UpdateSelection
from orchestrator.system.package_steps import read_updates
from orchestrator.system.plan import HostTask, NewWorkers, RebootPolicy
from orchestrator.system.readiness import OTHERS_S, PASSING, READINESS, cluster_findings, host_findings
from orchestrator.system.servers import only_servers, quorum_findings
from orchestrator.text import names
from orchestrator.upgrade.preflight.facts import Finding

Options = TypeVar("Options", bound=MaintenanceOptions)

#: Between two looks at hosts on which others work.
LOOK_S = 5.0


@dataclass(frozen=True, slots=True, kw_only=True)
class HostOptions:
    """What is done to hosts."""

    selection: UpdateSelection | None = None  # which packages; None for a reboot alone
    policy: RebootPolicy = RebootPolicy.NEVER
    #: Whether a node runs on this machine.
    here: Callable[[Node], bool] = shares_kernel


@dataclass(frozen=True, slots=True)
class SystemOptions(MaintenanceOptions):
    """The options of `os-upgrade` and `reboot`."""

    lasts_s: float = planner.LASTS_S
    kind: str = "os-upgrade"  # or `reboot`
    reason: str = "operating system updates"  # for the cordons
    hosts: HostOptions = HostOptions()
    canary: int = 0  # so many nodes go first; the others follow when the cluster has been healthy for `soak_s`
    soak_s: float = 0.0
    files: tuple[str, ...] = ()  # where the plain programs for new workers are


@dataclass(frozen=True, slots=True)
class HostWork:
    """What the hosts need, and what is done there."""

    hosts: Mapping[str, HostUpdates] = field(default_factory=dict)
    targets: tuple[HostTask, ...] = ()
    #: The control planes that may reboot and take the API down meanwhile, and which ones these are.
    outages: tuple[str, ...] = ()
    outage_of: str = ""
    replaced: Mapping[str, str] = field(default_factory=dict)  # old worker -> the node that takes its place

    @property
    def idle(self) -> bool:
        """There is nothing to do on any host."""
        return all(target.idle for target in self.targets)


@dataclass(frozen=True, slots=True)
class PreparedMaintenance:
    """The plan, and what it does to each host."""

    plan: Plan
    work: HostWork
    strategy: str
    why: str  # why `auto` chose it
    findings: tuple[Finding, ...] = ()  # problems of the hosts and the cluster


def prepare(app: Connection, options: SystemOptions, say: Callable[[str], None]) -> PreparedMaintenance:
    """Read the hosts and make the plan. Nothing is changed."""
    reader = app.reader
    if app.settings.dry_run is DryRun.NONE:
        app.check_not_locked()
    nodes = {node.name: node for node in reader.nodes()}
    selected = [nodes[name] for name in options.nodes]
    app.machines.add_nodes(selected)
    say(f"asking {names(options.nodes)}")
    refuse_unfinished(reader, options.kind, options.nodes, nodes.values())
    control_planes = find_control_planes(reader, nodes, options.nodes)
    etcd = read_members(reader, control_planes) if set(control_planes) & set(options.nodes) else EtcdFacts()
    leaders = leading_hosts(reader, control_planes, etcd)
    workers = sum(1 for node in selected if node.name not in control_planes)
    options, why = resolve_strategy(options, nodes.values(), workers)
    replaces = options.strategy == "replace"
    work = read_work(reader, selected, options.hosts, control_planes, leaders, replaces_workers=replaces)
    if rancher.distribution(selected) and len(control_planes) > 1:
        needed = only_servers(nodes.values(), etcd)
        outages = tuple(t.name for t in work.targets if t.name in needed and t.reboot is not False)
        work = replace(work, outages=outages, outage_of="a server that no other stands in for")
    new = _new_workers(app, options, work, nodes, ReleaseFiles(options.files, say)) if replaces else None
    if new:
        work = replace(work, replaced={one.old: one.new.name for one in new.replacements})
    plan = planner.system(work.targets, control_planes, options, new)
    stays = [target for target in work.targets if not target.idle and target.name not in work.replaced]
    rebooting = [target.name for target in stays if target.reboot is not False]
    found = check_hosts(app, [target.name for target in stays], options.accept, say, rebooting=rebooting)
    found += tuple(quorum_findings((nodes[t.name] for t in stays if t.restarts or t.name in rebooting), etcd))
    # An installation finishes what was interrupted.
    mended = {target.name for target in stays if target.updates}
    findings = tuple(f for f in found if f.check != "UnfinishedPackages" or f.where not in mended)
    return PreparedMaintenance(plan, work, options.strategy, why, findings)


def find_control_planes(reader: ClusterReader, nodes: Mapping[str, Node], selected: Sequence[str]) -> tuple[str, ...]:
    """Return the nodes that have etcd or an API server, and so are out of service one at a time.

    Where nobody has labelled them, their hosts tell. Other hosts are asked only if a selected one is such a node.
    """
    found = {name for name, node in nodes.items() if node.control_plane or rancher.ETCD_ROLE in node.roles}

    def serves(name: str) -> bool:
        return name in found or parse_units(reader.ask(name, UNITS)).control_plane

    answers = run_all(selected, serves)
    if unlabelled := {name for name, does in answers.items() if does} - found:
        others = attempt_all([name for name in nodes if name not in answers], serves)
        found |= unlabelled | {each.item for each in others if each.value}
    return tuple(name for name in nodes if name in found)


def resolve_strategy(options: Options, nodes: Iterable[Node], workers: int) -> tuple[Options, str]:
    """Return the options with the strategy for so many workers, and the reason if `auto` chose it."""
    schedulable = sum(1 for node in nodes if not node.unschedulable and not node.taints)
    strategy, why = choose_strategy(options.strategy, workers, schedulable, machines=bool(options.machines))
    at_once = strategy == "all-at-once"  # all workers are drained together, whatever their budgets say
    flags = msgspec.structs.replace(options.flags, disable_eviction=at_once)
    size = max(1, workers) if at_once else options.max_unavailable
    return replace(options, strategy=strategy, flags=flags, max_unavailable=size), why


def check_hosts(
    app: Connection,
    names: Sequence[str],
    accept: Collection[str],
    say: Callable[[str], None],
    *,
    rebooting: Collection[str],
    all_answer: bool = True,
) -> tuple[Finding, ...]:
    """Find what a boot would change on hosts, and others who work there. Wait for these, but not in a dry run.

    Without `all_answer`, hosts that do not answer are left out.
    """
    if not names:
        return ()
    end, told = app.clock.now() + OTHERS_S, ""
    while True:
        outcomes = attempt_all(names, lambda name: app.reader.ask(name, READINESS))
        if all_answer and (errors := [outcome.error for outcome in outcomes if outcome.error]):
            raise merge_errors(errors)
        nodes = {node.name: node for node in app.reader.nodes()}
        found = [*cluster_findings(nodes.values(), app.reader.workloads(), app.clock.wall())]
        for each in outcomes:
            found += host_findings(nodes[each.item], each.value or "", reboots=each.item in rebooting)
        others = [f"{f.where}: {f.text}" for f in found if f.check in PASSING and f.check not in accept]
        if not others or app.settings.dry_run is not DryRun.NONE or app.clock.now() >= end:
            return tuple(found)
        if others[0] != told:
            told = others[0]
            say(f"waits for others to finish: {told}")
        app.clock.sleep(LOOK_S)


def _new_workers(
    app: Connection, options: SystemOptions, work: HostWork, nodes: Mapping[str, Node], files: ReleaseFiles
) -> NewWorkers:
    old = [nodes[target.name] for target in work.targets if not target.control_plane and not target.idle]
    suffix = f"{datetime.fromtimestamp(app.clock.wall(), UTC):%Y%m%d-%H%M}"
    control_planes = tuple(node.name for node in nodes.values() if node.control_plane and node.ready)
    request = AddRequest(read_version(app.reader, control_planes) if old else "", control_planes, accept=options.accept)
    return NewWorkers(
        find_machines(
            app, old, options.machines, suffix, request, plan=options.name, nodes=tuple(nodes.values()), files=files
        ),
        options.machines,
        request,
        options.hosts.selection or UpdateSelection(),
        # The new machines are of the same kind as the old ones.
        reboots=options.hosts.policy is not RebootPolicy.NEVER and not _cannot_reboot(app.reader, old, options.hosts),
    )


def read_work(
    reader: ClusterReader,
    nodes: Sequence[Node],
    options: HostOptions,
    control_planes: Sequence[str],
    leaders: Collection[str],
    *,
    replaces_workers: bool = False,
) -> HostWork:
    """Read what the hosts of `nodes` need. Refuse a reboot that cannot work; workers that are replaced get none."""
    staying = [node for node in nodes if node.name in control_planes or not replaces_workers]
    refusals = _cannot_reboot(reader, staying, options) if options.policy is not RebootPolicy.NEVER else {}
    hosts = run_all([node.name for node in nodes], partial(_read_host, reader, options, refusals))
    targets = []
    for name, host in hosts.items():
        reboot = planner.needs_reboot(host, options.policy)
        if reboot and name in refusals:
            raise refusals[name]
        target = HostTask(
            name,
            reboot=False if name in refusals else reboot,
            updates=tuple(f"{update.name}={update.new}" for update in host.updates),
            restarts=bool(host.restarts),
            control_plane=name in control_planes,
            etcd_leader=name in leaders,
        )
        targets.append(target)
    # Two members of etcd are a quorum only together. Without a leader on a control plane, etcd runs elsewhere.
    of = {1: "the only control plane", 2: "one of two control planes" if leaders else ""}.get(len(control_planes), "")
    outages = tuple(t.name for t in targets if of and t.control_plane and t.reboot is not False)
    return HostWork(hosts, tuple(targets), outages, of)


def _read_host(reader: ClusterReader, options: HostOptions, refusals: Mapping[str, Refused], name: str) -> HostUpdates:
    """Return what the host has to update, and whether it needs a reboot already."""
    if options.selection:
        return read_updates(reader, name, options.selection)
    if options.policy is not RebootPolicy.IF_REQUIRED:
        return HostUpdates("")
    answer = parse_reboot(reader.ask(name, REBOOT))
    if answer.required is None:
        raise refusals.get(name) or Refused(
            f"{name}: it is not known whether it needs a reboot: {answer.unknown}",
            remedy=f"fix that on {name}, or reboot it in any case: orchestrator reboot {name}",
        )
    return HostUpdates("", reboot=answer.required, reboots=answer.packages)


def _cannot_reboot(reader: ClusterReader, nodes: Sequence[Node], options: HostOptions) -> dict[str, Refused]:
    """Return the error for each of these nodes whose host must not be rebooted."""
    flags = ("--reboot", "never") if options.selection else ()
    update_only = "; or update it without a reboot" if flags else ""
    containers = find_unbootable(reader, [node.name for node in nodes])
    found = {}
    for node in nodes:
        if node.name in containers:
            problem = f"{node.name} cannot reboot: it is a container that shares the kernel of its machine"
            remedy = f"leave {node.name} out"
        elif options.here(node):
            problem = f"{node.name} would reboot, and this command runs there: the reboot would end it"
            remedy = f"run this on another machine, or leave {node.name} out"
        else:
            continue
        found[node.name] = Refused(problem, remedy=remedy + update_only, with_flags=flags)
    return found
