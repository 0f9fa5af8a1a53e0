"""`os-upgrade` and `reboot`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

import typer

from orchestrator.accepting import accepted_names
from orchestrator.cli import perform, run_metrics
from orchestrator.cli.context import application, split
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import DrainFlags, drain_params
from orchestrator.cli.machine_flags import Files, HookTimeout, MachineFlags, Strategy, read_machines
from orchestrator.cli.metrics_file import MetricsFile
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Accept, Common, Quiet
from orchestrator.cli.output import discard, say
from orchestrator.cluster.connection import DryRun
from orchestrator.drain.params import AT_RISK
from orchestrator.drain.strategy import check_strategy
from orchestrator.engine import journal, runs
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.durations import duration
from orchestrator.node.add.command import check_accepted
from orchestrator.node.replace.machines import NO_MACHINES, Machines
from orchestrator.node.replace.machines import check as check_machines
from orchestrator.operations import App, RunOutcome
from orchestrator.steps.soak import SoakParams
from orchestrator.system import command as maintenance
from orchestrator.system import output as report
from orchestrator.system.facts import select
from orchestrator.system.plan import RebootPolicy
from orchestrator.system.readiness import ACCEPTABLE
from orchestrator.system.reboot_steps import RebootParams
from orchestrator.text import names
from orchestrator.upgrade.output import accept_flags, durations, finding_list, findings_text, refusal, step_name
from orchestrator.upgrade.preflight import all_checks
from orchestrator.upgrade.summary import estimated_duration

_UPDATES, _STRATEGY = "Updates", "Strategy"

Packages = Annotated[
    str,
    typer.Option(
        "--packages", metavar="WHICH", rich_help_panel=_UPDATES,
        help="The updates to install: all, security, or comma-separated package names.",
    ),
]  # fmt: skip
Exclude = Annotated[
    str,
    typer.Option(
        "--exclude", metavar="NAME,…", rich_help_panel=_UPDATES,
        help="Do not update these packages. Patterns such as 'linux-*' are allowed.",
    ),
]  # fmt: skip
Reboot = Annotated[
    RebootPolicy,
    typer.Option(
        "--reboot", metavar="WHEN", rich_help_panel=_UPDATES,
        help="When to reboot: if-required, always (even without updates) or never.",
    ),
]  # fmt: skip
IfRequired = Annotated[bool, typer.Option("--if-required", help="Only reboot nodes that have a reboot pending.")]
RebootStrategy = Annotated[
    str,
    typer.Option(
        "--strategy", metavar="NAME", rich_help_panel=_STRATEGY,
        help="How to reboot workers: rolling, all-at-once (ignores PDBs) or auto.",
    ),
]  # fmt: skip
MaxUnavailable = Annotated[
    int,
    typer.Option(
        "--max-unavailable", metavar="N", min=1, rich_help_panel=_STRATEGY,
        help="How many workers may be out of service at once.",
    ),
]  # fmt: skip
Canary = Annotated[
    int,
    typer.Option(
        "--canary", metavar="N", min=0, show_default="none", rich_help_panel=_STRATEGY,
        help="Finish this many nodes before starting on the rest.",
    ),
]  # fmt: skip
Soak = Annotated[
    str,
    typer.Option(
        "--soak", metavar="DURATION", rich_help_panel=_STRATEGY,
        help="How long the cluster must stay healthy after the --canary nodes.",
    ),
]  # fmt: skip
RebootTimeout = Annotated[
    str, typer.Option("--reboot-timeout", metavar="DURATION", help="How long to wait for a node after its reboot.")
]

#: `replace` is missing, because replacing a machine does not reboot it.
REBOOT_STRATEGIES = ("rolling", "all-at-once", "auto")
#: A shorter timeout is most likely a typo.
SHORTEST_REBOOT_S = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenanceFlags:
    """The options of both commands."""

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


@command(
    "orchestrator os-upgrade --all --dry-run",
    "orchestrator os-upgrade --all --packages security",
    "orchestrator os-upgrade -l role=web --canary 1 --soak 10m",
    ssh=True, changes=True, window=True,
)  # fmt: skip
def os_upgrade(
    *,
    updates: UpdateFlags,
    selection: NodeSelection,
    flags: MaintenanceFlags,
    machines: MachineFlags,
    drains: DrainFlags,
    hook_timeout: HookTimeout = "10m",
    files: Files = None,
    common: Common,
) -> None:
    """Install operating system updates on nodes, and reboot those that need it, one node at a time.

    Packages are downloaded while all nodes are in service. A node is only drained if it reboots, or if an update
    restarts its container runtime, kubelet or network. Kubernetes and the container runtime are not updated unless you
    list them in --packages.
    """
    check_strategy(updates.strategy)
    new = read_machines(machines, hook_timeout)
    check_machines(new, updates.strategy, hooks=False)
    if files and not new:
        raise BadUsage(
            "--files only applies to new machines", remedy="remove it, or add --machines or --create-machine"
        )
    hosts = maintenance.HostOptions(selection=select(updates.packages, updates.exclude), policy=updates.reboot)
    strategy = _Strategy(updates.strategy, new, tuple(files or ()))
    _carry_out(selection, hosts, strategy, flags=flags, drains=drains, common=common)


@command(
    "orchestrator reboot node-1 node-2",
    "orchestrator reboot --all --if-required",
    "orchestrator reboot --all --skip-node cp-1 --max-unavailable 2",
    ssh=True, changes=True, window=True,
)  # fmt: skip
def reboot(
    *,
    if_required: IfRequired = False,
    selection: NodeSelection,
    strategy: RebootStrategy = "rolling",
    flags: MaintenanceFlags,
    drains: DrainFlags,
    common: Common,
) -> None:
    """Drain, reboot and uncordon nodes, one at a time.

    Workers go first. The next node starts once the previous one has rebooted and is Ready, and the cluster is healthy.
    """
    check_strategy(strategy, REBOOT_STRATEGIES)
    hosts = maintenance.HostOptions(policy=RebootPolicy.IF_REQUIRED if if_required else RebootPolicy.ALWAYS)
    _carry_out(selection, hosts, _Strategy(strategy), flags=flags, drains=drains, common=common)


@dataclass(frozen=True, slots=True)
class _Strategy:
    """How workers are updated."""

    name: str
    machines: Machines = NO_MACHINES
    files: tuple[str, ...] = ()


def _carry_out(
    selection: NodeSelection,
    hosts: maintenance.HostOptions,
    strategy: _Strategy,
    *,
    flags: MaintenanceFlags,
    drains: DrainFlags,
    common: Common,
) -> None:
    """Build the plan, confirm it, and run it. Without a selection of packages, nodes are only rebooted."""
    selection.check()
    if flags.soak != "0" and not flags.canary:
        raise BadUsage("--soak requires --canary", remedy="choose how many nodes go first", with_flags=("--canary 1",))
    accept = _accepted(flags.accept)
    updates = hosts.selection is not None
    kind = "os-upgrade" if updates else "reboot"
    soak_s, reboot_timeout_s = duration(flags.soak, "--soak"), duration(flags.reboot_timeout, "--reboot-timeout")
    if reboot_timeout_s < SHORTEST_REBOOT_S:
        text = f'--reboot-timeout "{flags.reboot_timeout}" is too short: a host may take minutes to boot'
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
        nodes=selection.resolve(app),
        hosts=hosts,
        strategy=strategy.name,
        machines=strategy.machines,
        files=strategy.files,
        accept=accept,
        canary=flags.canary,
        soak_s=soak_s,
    )
    prepared = maintenance.prepare(app, options, log)
    if unaccepted := all_checks.unaccepted(prepared.findings, accept):
        why, remedy = refusal(unaccepted, "the OS upgrade" if updates else "the reboot")
        raise Refused(why, remedy=remedy, with_flags=accept_flags(unaccepted))
    took = durations(run for previous in ("upgrade", "os-upgrade", "reboot") for run in runs.durations(previous))
    if app.settings.verbose or app.settings.dry_run is not DryRun.NONE:
        log(report.text(prepared.work, took))
    else:
        for warning in report.release_warnings(prepared.work):
            log(warning)
    if findings := findings_text(prepared.findings, accept, verbose=app.settings.verbose):
        log(findings)
    if prepared.why:
        log(f"Using strategy {prepared.strategy}: {prepared.why}")
    took |= {(step_name(step), step.node): soak_s for step in prepared.plan.steps_of(SoakParams)}
    summary = report.confirmation(prepared, options, app.cluster_label, took, estimated_duration(prepared.plan, took))
    outcome = perform.run_plan(app, prepared.plan, summary=summary, metadata=metadata)
    more = {"hosts": report.document(prepared.work), "findings": finding_list(prepared.findings, accept)}
    done = "updated" if updates else "rebooted"
    perform.finish(app, outcome, common.output, done, more=more, table=last_lines(app, prepared.work, outcome))


def _accepted(values: list[str] | None) -> tuple[str, ...]:
    """Return the accepted checks. Other names are passed on to kubeadm, whose checks run on new machines."""
    kubeadm_checks = [name for name in split(values) if "=" not in name and name != AT_RISK]
    check_accepted(kubeadm_checks)
    return accepted_names(values, (*kubeadm_checks, *ACCEPTABLE), limited=(AT_RISK,))


def last_lines(app: App, work: maintenance.HostWork, outcome: RunOutcome) -> str:
    """Return the result of a run; "" to use the generic result of a dry run."""
    if work.idle:
        state = "already up to date" if any(host.system for host in work.hosts.values()) else "no reboot is pending"
        return f"Nothing to do on {names(list(work.hosts))}: {state}.{perform.suffix(app)}"
    if not outcome.run:
        return ""
    applied = journal.read(runs.directory(outcome.run)).previous
    rebooted = {step.node for step in outcome.plan.steps_of(RebootParams) if step.id in applied}
    return f"{report.result(work, rebooted, outcome.took_s)}\nReport: {perform.report_command(outcome)}"
