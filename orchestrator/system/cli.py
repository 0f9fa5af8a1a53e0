"""`os-upgrade` and `reboot`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

import typer

from orchestrator.cli import perform, run_metrics
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import DrainFlags, drain_params
from orchestrator.cli.machine_flags import Files, HookTimeout, MachineFlags, Strategy, read_machines
from orchestrator.cli.metrics_file import MetricsFile
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import AllowEmpty, Common, Nodes, Quiet, Selector
from orchestrator.cli.output import discard, say
from orchestrator.drain.strategy import check_strategy
from orchestrator.engine import runs
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.durations import duration
from orchestrator.node.add.command import check_accepted
from orchestrator.node.replace.machines import NO_MACHINES, Machines
from orchestrator.node.replace.machines import check as check_machines
from orchestrator.operations import App
from orchestrator.system import command as maintenance
from orchestrator.system import output as report
from orchestrator.system.facts import select
from orchestrator.system.plan import RebootPolicy
from orchestrator.upgrade.output import durations, finding_list, findings_text, refusal, waves
from orchestrator.upgrade.preflight import all_checks

All = Annotated[bool, typer.Option("--all", help="All nodes of the cluster.")]
Packages = Annotated[str, typer.Option("--packages", metavar="all|security|NAME,…", help="Which updates to install.")]
Exclude = Annotated[str, typer.Option("--exclude", metavar="NAME,…", help="Packages that stay as they are.")]
Reboot = Annotated[RebootPolicy, typer.Option("--reboot", help="if-required: only if the updates or the host need it.")]
IfRequired = Annotated[bool, typer.Option("--if-required", help="Only nodes whose host needs a reboot.")]
RebootStrategy = Annotated[
    str, typer.Option("--strategy", help="For workers: rolling, all-at-once (ignores disruption budgets) or auto.")
]
Accept = Annotated[
    list[str] | None,
    typer.Option("--accept", metavar="CHECK", help="Ignore this failed check. Can be repeated."),
]
MaxUnavailable = Annotated[int, typer.Option("--max-unavailable", min=1, help="Workers out of service at once.")]
Canary = Annotated[int, typer.Option("--canary", min=0, help="Begin with this many nodes.", show_default="none")]
Soak = Annotated[
    str,
    typer.Option("--soak", metavar="DURATION", help="After --canary: the cluster has to stay healthy for this time."),
]
RebootTimeout = Annotated[
    str, typer.Option("--reboot-timeout", metavar="DURATION", help="Time for a node to come back from its reboot.")
]

#: The ways to reboot workers: a new machine would not be the host that was to reboot.
REBOOT_STRATEGIES = ("rolling", "all-at-once", "auto")
#: A shorter limit is a typing error.
SHORTEST_REBOOT_S = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeFlags:
    """The options of both commands."""

    all_nodes: All = False
    selector: Selector = ""
    allow_empty: AllowEmpty = False
    max_unavailable: MaxUnavailable = 1
    canary: Canary = 0
    soak: Soak = "0"
    reboot_timeout: RebootTimeout = "20m"
    accept: Accept = None
    metrics_file: MetricsFile = None
    quiet: Quiet = False


@dataclass(frozen=True, slots=True, kw_only=True)
class UpdateFlags:
    """The options that only `os-upgrade` has."""

    packages: Packages = "all"
    exclude: Exclude = ""
    reboot: Reboot = RebootPolicy.IF_REQUIRED
    strategy: Strategy = "rolling"
    hook_timeout: HookTimeout = "10m"


@command(
    "orchestrator os-upgrade --all --packages security --dry-run",
    "orchestrator os-upgrade -l role=web --canary 1 --soak 10m",
    ssh=True, changes=True, window=True,
)  # fmt: skip
def os_upgrade(
    nodes: Nodes = None,
    files: Files = None,
    *,
    updates: UpdateFlags,
    flags: NodeFlags,
    machines: MachineFlags,
    drains: DrainFlags,
    common: Common,
) -> None:
    """Update the packages of the hosts, and reboot those that need it, one node after another.

    Packages are downloaded while all nodes serve. A node is drained only if it reboots, or if its container runtime or
    kubelet restarts. Packages of Kubernetes and the container runtime stay, unless you name them.
    """
    check_strategy(updates.strategy)
    new = read_machines(machines, updates.hook_timeout)
    check_machines(new, updates.strategy, hooks=False)
    if files and not new:
        raise BadUsage("--files is for new machines", remedy="add --machines or --create-machine, or leave it out")
    hosts = maintenance.HostOptions(selection=select(updates.packages, updates.exclude), policy=updates.reboot)
    strategy = _Strategy(updates.strategy, new, tuple(files or ()))
    _carry_out(nodes, hosts, strategy, flags=flags, drains=drains, common=common)


@command("orchestrator reboot --all --if-required", ssh=True, changes=True, window=True)
def reboot(
    nodes: Nodes = None,
    if_required: IfRequired = False,
    strategy: RebootStrategy = "rolling",
    *,
    flags: NodeFlags,
    drains: DrainFlags,
    common: Common,
) -> None:
    """Drain nodes, reboot their hosts, and put them back into service, one node after another.

    The next node follows when the last one has booted anew, is Ready, and the cluster is healthy.
    """
    check_strategy(strategy, REBOOT_STRATEGIES)
    hosts = maintenance.HostOptions(policy=RebootPolicy.IF_REQUIRED if if_required else RebootPolicy.ALWAYS)
    _carry_out(nodes, hosts, _Strategy(strategy), flags=flags, drains=drains, common=common)


@dataclass(frozen=True, slots=True)
class _Strategy:
    """How workers are treated."""

    name: str
    machines: Machines = NO_MACHINES
    files: tuple[str, ...] = ()


def _carry_out(
    nodes: list[str] | None,
    hosts: maintenance.HostOptions,
    strategy: _Strategy,
    *,
    flags: NodeFlags,
    drains: DrainFlags,
    common: Common,
) -> None:
    """Prepare the plan, show it, and run it. Without a selection of packages, nodes only reboot."""
    _check(nodes, flags)
    accept = tuple(flags.accept or ())
    check_accepted(accept)
    updates = hosts.selection is not None
    kind = "os-upgrade" if updates else "reboot"
    soak_s, reboot_timeout_s = duration(flags.soak, "--soak"), duration(flags.reboot_timeout, "--reboot-timeout")
    if reboot_timeout_s < SHORTEST_REBOOT_S:
        text = f'--reboot-timeout "{flags.reboot_timeout}" is too short: a host may need minutes to boot'
        raise BadUsage(text, remedy="use 5m or more, or the default of 20m")
    params, drain_timeout_s = drain_params(drains), duration(drains.drain_timeout, "--drain-timeout") or None
    metadata = run_metrics.begin(flags.metrics_file, common, command=kind)
    app, log = application(common, quiet=flags.quiet), discard if flags.quiet else say
    options = maintenance.SystemOptions(
        name=runs.plan_name(kind, app.clock.wall()),
        owner=app.owner,
        flags=params,
        drain_timeout_s=drain_timeout_s,
        max_unavailable=flags.max_unavailable,
        reason="operating system updates" if updates else "reboot",
        reboot_timeout_s=reboot_timeout_s,
        kind=kind,
        nodes=_names(app, nodes, flags),
        hosts=hosts,
        strategy=strategy.name,
        machines=strategy.machines,
        files=strategy.files,
        accept=accept,
        canary=flags.canary,
        soak_s=soak_s,
    )
    prepared = maintenance.prepare(app, options, log)
    took = durations(run for previous in ("upgrade", "os-upgrade", "reboot") for run in runs.durations(previous))
    log(report.text(prepared.work, took))
    if prepared.findings:
        if unaccepted := all_checks.unaccepted(prepared.findings, accept):
            why, remedy = refusal(unaccepted, "the run")
            raise Refused(why, remedy=remedy)
        log(findings_text(prepared.findings, accept))
    if prepared.why:
        log(f"strategy {prepared.strategy}: {prepared.why}")
    short = "\n".join(["plan:", *waves(prepared.plan, took)]) + "\n" if prepared.plan.waves else ""
    outcome = perform.run_plan(app, prepared.plan, short=short, metadata=metadata)
    more = {"hosts": report.document(prepared.work), "findings": finding_list(prepared.findings, accept)}
    perform.finish(app, outcome, common.output, "updated" if updates else "rebooted", more=more)


def _names(app: App, nodes: list[str] | None, flags: NodeFlags) -> tuple[str, ...]:
    if flags.all_nodes:
        return tuple(node.name for node in app.reader.nodes())
    return NodeSelection(nodes=nodes, selector=flags.selector, allow_empty=flags.allow_empty).resolve(app)


def _check(nodes: list[str] | None, flags: NodeFlags) -> None:
    if flags.all_nodes and (nodes or flags.selector):
        raise BadUsage("--all stands for every node", remedy="leave out --all, or the nodes and the --selector")
    if not flags.all_nodes and not nodes and not flags.selector:
        raise BadUsage("no node is named", remedy="name nodes, select them with -l LABEL=VALUE, or give --all")
    if not flags.all_nodes:
        NodeSelection(nodes=nodes, selector=flags.selector).check()
    if flags.soak != "0" and not flags.canary:
        raise BadUsage("--soak is the time after the first nodes", remedy="add --canary 1")
