"""What `os-upgrade`, `reboot` and `node run` share: their flags, and how they run."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Annotated, Any

import typer

from orchestrator.cli import perform, run_metrics
from orchestrator.cli.context import create_app
from orchestrator.cli.drain_flags import DrainFlags, drain_params
from orchestrator.cli.findings import findings_to_show
from orchestrator.cli.hook_flags import HookFlags, read_hooks
from orchestrator.cli.metrics_file import MetricsFile
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Accept, Common, Quiet
from orchestrator.cli.output import discard, say
from orchestrator.cli.result_lines import ResultDetails
from orchestrator.cli.roll_settings import canary_and_soak_s, roll_settings
from orchestrator.cluster.connection import DryRun
from orchestrator.engine import journal, runs
from orchestrator.errors import BadUsage, HostError
from orchestrator.kube.durations import duration
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot, describe_snapshot, read_record
from orchestrator.maintenance.declared_checks import parse_accept
from orchestrator.maintenance.drain.forecast.command import precheck
from orchestrator.maintenance.health.verification.notes import DELETED, noted_nodes
from orchestrator.maintenance.nodes.membership.add.flag_syntax import check_preflight_names
from orchestrator.maintenance.nodes.updates import output as host_output
from orchestrator.maintenance.nodes.updates.command import HostWork, PreparedMaintenance, prepare, work_of
from orchestrator.maintenance.nodes.updates.host_command import KIND, HostCommand
from orchestrator.maintenance.nodes.updates.options import HostOptions, SystemOptions
from orchestrator.maintenance.nodes.updates.reboot_steps import Reboot
from orchestrator.maintenance.preflight import finding_list, refuse_unaccepted
from orchestrator.maintenance.rolling.durations import Durations, durations, estimated_duration
from orchestrator.maintenance.rolling.plan import drains_only
from orchestrator.maintenance.rolling.provisioning import NO_MACHINES, Machines
from orchestrator.messages.text import names
from orchestrator.operations import App, RunOutcome

STRATEGY_PANEL = "Strategy"
MaxUnavailable = Annotated[
    int,
    typer.Option(
        "--max-unavailable", metavar="N", min=1, rich_help_panel=STRATEGY_PANEL,
        help="How many workers may be out of service at once.",
    ),
]  # fmt: skip
Canary = Annotated[
    int | None,
    typer.Option(
        "--canary", metavar="N", min=0, show_default="none", rich_help_panel=STRATEGY_PANEL,
        help="Finish this many nodes before starting on the rest.",
    ),
]  # fmt: skip
SoakTime = Annotated[
    str | None,
    typer.Option(
        "--soak", metavar="DURATION", show_default="none", rich_help_panel=STRATEGY_PANEL,
        help="How long the cluster must stay healthy after the --canary nodes.",
    ),
]  # fmt: skip
RebootTimeout = Annotated[
    str, typer.Option("--reboot-timeout", metavar="DURATION", help="How long to wait for a node after its reboot.")
]
Snapshot = Annotated[
    bool, typer.Option("--snapshot/--no-snapshot", help="Back up etcd before its only member reboots.")
]
#: A shorter timeout is most likely a typo.
SHORTEST_REBOOT_S = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenanceFlags:
    """The options of all three commands."""

    max_unavailable: MaxUnavailable = 1
    canary: Canary = None
    soak: SoakTime = None
    reboot_timeout: RebootTimeout = "20m"
    snapshot: Snapshot = True
    accept: Accept = None
    metrics_file: MetricsFile = None
    quiet: Quiet = False


@dataclass(frozen=True, slots=True)
class WorkerStrategy:
    """How workers are updated."""

    name: str
    machines: Machines = NO_MACHINES
    binary_sources: tuple[str, ...] = ()  # where to find the binaries for new workers


@dataclass(frozen=True, slots=True)
class _Wording:
    """The names of a command in metrics, journals and messages."""

    command: str
    kind: str  # of its runs
    reason: str  # on cordons
    noun: str  # in a refusal
    json_outcome: str


_OS_UPGRADE = _Wording(
    "os-upgrade", kind="os-upgrade", reason="operating system updates", noun="the OS upgrade", json_outcome="updated"
)
_REBOOT = _Wording("reboot", kind="reboot", reason="reboot", noun="the reboot", json_outcome="rebooted")
_NODE_RUN = _Wording("node run", kind=KIND, reason="node run", noun="the command", json_outcome="finished")


def _wording_for(host_options: HostOptions) -> _Wording:
    if host_options.command:
        return _NODE_RUN
    installs_updates = bool(host_options.selection)
    return _OS_UPGRADE if installs_updates else _REBOOT


def maintain_hosts(
    node_selection: NodeSelection,
    host_options: HostOptions,
    strategy: WorkerStrategy,
    *,
    flags: MaintenanceFlags,
    drain_flags: DrainFlags,
    hook_flags: HookFlags,
    common: Common,
) -> None:
    """Build the plan, confirm it, and run it. Without packages or a command, nodes are only rebooted."""
    node_selection.check()
    health_settings = roll_settings()
    canary, soak_s = canary_and_soak_s(health_settings, flags.canary, flags.soak)
    if flags.soak and soak_s and not canary:
        raise BadUsage("--soak requires --canary", remedy="choose how many nodes go first", with_flags=("--canary 1",))
    wording = _wording_for(host_options)
    accept = parse_accept(wording.command, flags.accept, runs_kubeadm=True)  # on the machines of new workers
    check_preflight_names(accept)
    node_hooks = read_hooks(hook_flags)
    reboot_timeout_s = _parse_reboot_timeout(flags.reboot_timeout)
    params_of_drains = drain_params(drain_flags)
    drain_timeout_s = duration(drain_flags.drain_timeout, "--drain-timeout") or None  # 0 means no timeout

    metadata = run_metrics.write_on_exit(flags.metrics_file, common, command=wording.command)
    app = create_app(common, quiet=flags.quiet)
    options = SystemOptions(
        name=runs.plan_name(wording.kind, app.clock.wall()),
        owner=app.owner,
        drain_params=params_of_drains,
        drain_timeout_s=drain_timeout_s,
        max_unavailable=flags.max_unavailable,
        reason=wording.reason,
        noun=wording.noun,
        reboot_timeout_s=reboot_timeout_s,
        kind=wording.kind,
        nodes=node_selection.resolve(app),
        host_options=host_options,
        strategy=strategy.name,
        machines=strategy.machines,
        files=strategy.binary_sources,
        takes_snapshot=flags.snapshot,
        accept=accept,
        canary=canary,
        soak_s=soak_s,
        hooks=node_hooks,
        settings=health_settings,
        gate_s=health_settings.recovery_timeout_s or None,
    )
    _plan_and_run(app, options, common, metadata, quiet=flags.quiet)


def _parse_reboot_timeout(text: str) -> float:
    timeout_s = duration(text, "--reboot-timeout")
    if timeout_s < SHORTEST_REBOOT_S:
        message = f'--reboot-timeout "{text}" is too short: a host may take minutes to boot'
        raise BadUsage(message, remedy="use 5m or more, or the default of 20m")
    return timeout_s


def _plan_and_run(app: App, options: SystemOptions, common: Common, metadata: dict[str, Any], *, quiet: bool) -> None:
    wording = _wording_for(options.host_options)
    log = discard if quiet else say
    prepared = _read_hosts_and_plan(app, options, log)
    refuse_unaccepted(prepared.findings, options.accept, options.noun)

    past_durations = _past_step_durations()
    _show_preparation(app, prepared, options, past_durations, log)
    estimate = estimated_duration(prepared.plan, past_durations)
    summary = host_output.confirmation(prepared, options, app.cluster_label, past_durations, estimate)
    outcome = perform.run_plan(
        app, prepared.plan, summary=summary, metadata=metadata, terminal_asks=prepared.has_api_downtime
    )

    json_fields = {
        "hosts": host_output.document(prepared.work),
        "findings": finding_list(prepared.findings, options.accept),
    }
    text = result_text(app, prepared.work, outcome, options.host_options.command)
    perform.finish(app, outcome, common.output, wording.json_outcome, json_fields=json_fields, result_text=text)


def _read_hosts_and_plan(app: App, options: SystemOptions, log: Callable[[str], None]) -> PreparedMaintenance:
    try:
        return prepare(app, options, log)
    except HostError:
        if app.settings.dry_run is not DryRun.NONE:  # drains can be checked even without the hosts
            for blocked in precheck(app, drains_only(options, options.nodes)):
                log(blocked.why)
        raise


def _past_step_durations() -> Durations:
    """Return how long the steps of earlier runs took, for the estimates."""
    timed_plans = (
        timed_plan for kind in ("upgrade", "os-upgrade", "reboot") for timed_plan in runs.plans_with_durations(kind)
    )
    return durations(timed_plans)


def _show_preparation(
    app: App,
    prepared: PreparedMaintenance,
    options: SystemOptions,
    past_durations: Durations,
    log: Callable[[str], None],
) -> None:
    """Show what was found on the hosts, and why the strategy was chosen."""
    if app.settings.verbose or app.settings.dry_run is not DryRun.NONE:
        log(host_output.text(prepared.work, past_durations))
    else:
        for warning in host_output.release_warnings(prepared.work):
            log(warning)
    if findings := findings_to_show(app, prepared.findings, options.accept):
        say(findings)  # even with --quiet
    if strategy_reason := prepared.strategy_reason:
        log(f"Using strategy {prepared.strategy}: {strategy_reason}")


def result_text(app: App, work: HostWork, outcome: RunOutcome, command: HostCommand | None = None) -> str:
    """Return the result of a run; "" to use the generic result of a dry run."""
    if work.nothing_to_do:
        state = _why_nothing_to_do(work, command)
        return f"Nothing to do on {names(list(work.updates_by_host))}: {state}.{perform.result_suffix(app)}"
    if not outcome.run:
        return ""
    return _finished_run_text(app, work, outcome, outcome.took_s)


def _why_nothing_to_do(work: HostWork, command: HostCommand | None) -> str:
    if command:
        return f"already at {command.kubelet_version}"
    # The name of a host's OS is only read along with its updates.
    checked_for_updates = any(host.system for host in work.updates_by_host.values())
    return "already up to date" if checked_for_updates else "no reboot is pending"


def resumed_result(app: App, outcome: RunOutcome, *, shown: bool) -> ResultDetails:
    """Return the last lines of a resumed run, if `resume` will show them."""
    text = _finished_run_text(app, work_of(outcome.plan), outcome, took_s=None) if shown else ""
    return ResultDetails(json_fields={}, text=text)


def _finished_run_text(app: App, work: HostWork, outcome: RunOutcome, took_s: float | None) -> str:
    applied = journal.read(runs.directory(outcome.run)).history
    deleted_nodes = noted_nodes(applied, DELETED)
    work = replace(work, tasks=tuple(task for task in work.tasks if task.name not in deleted_nodes))
    rebooted = {step.node for step in outcome.plan.steps_of(Reboot.Params) if step.id in applied}
    backups = [
        f"Backup: {describe_snapshot(app.reader, step.params.file)}"
        for step in outcome.plan.steps_of(TakeSnapshot.Params)
        if read_record(app.reader.local_path(step.params.file))  # the step may have been skipped, or have failed
    ]
    report = f"Report: {perform.report_command(outcome)}"
    return "\n".join([host_output.result(work, rebooted, took_s), *backups, report])
