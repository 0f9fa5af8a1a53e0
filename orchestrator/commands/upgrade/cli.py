"""`upgrade plan`, `upgrade apply` and `upgrade finish`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Annotated, Any

import typer

from orchestrator.cli import perform, run_metrics
from orchestrator.cli.command_line import DISPLAY_OPTIONS, typed_arguments
from orchestrator.cli.context import ask, create_app, has_terminal
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import DrainFlags
from orchestrator.cli.findings import findings_to_show
from orchestrator.cli.fleet import FleetFlags
from orchestrator.cli.machine_flags import MachineFlags
from orchestrator.cli.metrics_file import MetricsFile
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Common, Output, Quiet
from orchestrator.cli.output import discard, say, show
from orchestrator.cli.result_lines import ResultDetails
from orchestrator.cli.upgrade_flags import Detour, FinishFlags, OnTrial, TryData, UpgradeFlags
from orchestrator.cli.workload_names import check_workload_names
from orchestrator.cluster.connection import DryRun
from orchestrator.commands.upgrade import itinerary
from orchestrator.commands.upgrade import output as upgrade_output
from orchestrator.commands.upgrade import summary as screens
from orchestrator.commands.upgrade.arguments import options_from_flags
from orchestrator.commands.upgrade.changes import unified_diff
from orchestrator.commands.upgrade.fleet import show_fleet
from orchestrator.commands.upgrade.kept_flags import with_checked_flags
from orchestrator.commands.upgrade.managed import check_through_api
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.preflight.edits import KEEP_EDITS
from orchestrator.commands.upgrade.prepare import prepare
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.commands.upgrade.result import FROM_VERSION, last_lines
from orchestrator.commands.upgrade.try_data.command import with_data_check
from orchestrator.engine import runs
from orchestrator.errors import HostError, ManagedElsewhere, Refused
from orchestrator.maintenance.preflight import accept_flags, refusal
from orchestrator.maintenance.rolling.durations import Durations, durations
from orchestrator.messages import suggest
from orchestrator.operations import App, RunOutcome

#: The exit code of `upgrade plan` if findings block the upgrade.
REFUSED = 20
_EXITS = {4: "Paused by --pause-after, `hold` or --window; the run can be resumed"}


@command(
    "orchestrator upgrade plan",
    "orchestrator upgrade plan --to 1.37 --try-data -v",
    "orchestrator upgrade plan --to 1.37 -o json",
    ssh=True,
    exits={0: "Ready to upgrade, or nothing to do", 20: "A preflight check blocks the upgrade"},
)
def plan(
    *,
    flags: UpgradeFlags,
    selection: NodeSelection,
    trial: OnTrial = False,
    try_data: TryData = False,
    diff: Annotated[bool, typer.Option("--diff", help="Also print the changed settings as a unified diff.")] = False,
    machines: MachineFlags,
    drains: DrainFlags,
    fleet_flags: FleetFlags,
    common: Common,
) -> None:
    """Run the preflight checks, and show what an upgrade would do.

    This changes nothing, except that --try-data pulls the new images to one control plane node. It accepts the options
    of `upgrade apply` that shape the plan, and plans for all nodes unless you select some.

    On a cluster that another tool upgrades, such as EKS or k3s, it runs the checks that only need the API. It does the
    same if the hosts are unreachable.
    """
    if fleet_flags.given:  # --fleet or --contexts
        show_fleet(fleet_flags.clusters(common), common)
        return
    app = create_app(common, dry_run=DryRun.CLIENT)
    phase = TrialPhase.BEGIN if trial else TrialPhase.NONE
    options = options_from_flags(app, flags, selection, machines, drains, phase)
    try:
        prepared = prepare(app, options, say)
    except ManagedElsewhere:
        checked = check_through_api(app, options)
        show(common.output, checked.document(), checked.text(verbose=common.verbose))
        raise
    except HostError:
        if common.output.for_people:  # scripts expect only the error
            checked = check_through_api(app, options)
            show(common.output, checked.document(), checked.text(verbose=common.verbose))
        raise
    check_workload_names(app, options.drain_params)
    if try_data:
        prepared = _try_new_versions(app, prepared, say, pull_images=True)
    past_durations = _past_durations()
    text = screens.plan_screen(
        prepared,
        past_durations,
        app.cluster_label,
        _apply_command(prepared),
        app.clock.wall(),
        verbose=common.verbose,
    )
    if common.output.for_people:
        say("")
    if diff and common.output.for_people:
        show(common.output, {}, f"{unified_diff(prepared.facts) or '# no settings are compared'}\n\n", verbatim=True)
    show(common.output, upgrade_output.document(prepared, past_durations), text)
    if prepared.blocking_findings:
        if hint := _resume_hint(app):
            say(hint)
        raise typer.Exit(REFUSED)


def _try_new_versions(
    app: App, prepared: PreparedUpgrade, log: Callable[[str], None], *, pull_images: bool
) -> PreparedUpgrade:
    """Check on the hosts that each new version can read a copy of the data, and knows the component flags that stay."""
    prepared = with_data_check(app, prepared, log, fetch=pull_images)
    return with_checked_flags(app.reader, prepared)


def _past_durations() -> Durations:
    """Return how long the steps of earlier upgrades took, for the time estimate."""
    earlier_upgrades = runs.plans_with_durations("upgrade")
    return durations(earlier_upgrades)


def _apply_command(prepared: PreparedUpgrade) -> suggest.Suggestion:
    """Return the `upgrade apply` that carries out this plan: with the same options, and pinned to its version."""
    # Leave out options such as -o and -v.
    kept = [argument for argument in typed_arguments() if argument.option not in (*DISPLAY_OPTIONS, "--diff")]
    args = [word for argument in kept for word in argument.args]
    if prepared.facts.hops and not prepared.options.to:  # an upgrade has one hop for each minor version
        final_version = prepared.facts.hops[-1].to
        args += ["--to", str(final_version).removeprefix("v")]
    return suggest.orchestrator("upgrade apply", *args)


@command(
    "orchestrator upgrade apply --to 1.37",
    "orchestrator upgrade apply --to 1.37 --max-unavailable 2 --skip-node gpu-1",
    "orchestrator upgrade apply --to 1.37 cp-1 cp-2 cp-3",
    usual=("--to", "--max-unavailable", "--skip-node", "--dry-run", "--yes", "--accept", "--files"),
    ssh=True,
    makes_changes=True,
    window=True,
    cordons=True,
    exits=_EXITS,
)
def apply(
    *,
    flags: UpgradeFlags,
    selection: NodeSelection,
    trial: OnTrial = False,
    redirect_api_clients: Detour = True,
    try_data: TryData = True,
    machines: MachineFlags,
    drains: DrainFlags,
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    common: Common,
) -> None:
    """Upgrade Kubernetes: back up etcd, then upgrade the control plane nodes and the workers.

    All nodes are upgraded unless you select some. The preflight checks of `upgrade plan` run first, and an error stops
    the upgrade before anything is changed. If a step fails later, the run stops and prints the commands to resume or
    roll back.

    End a trial (--trial) with `upgrade finish` or `upgrade rollback`.
    """
    metadata = run_metrics.write_on_exit(metrics_file, common, command="upgrade apply")
    app = create_app(common, quiet=quiet)
    phase = TrialPhase.BEGIN if trial else TrialPhase.NONE
    options = options_from_flags(
        app, flags, selection, machines, drains, phase, redirect_api_clients=redirect_api_clients
    )
    _upgrade(app, options, common.output, metadata, try_data=try_data)


@command(
    "orchestrator upgrade finish",
    "orchestrator upgrade finish --max-unavailable 2 --dry-run",
    ssh=True,
    makes_changes=True,
    window=True,
    cordons=True,
    exits=_EXITS,
)
def finish(
    *,
    flags: FinishFlags,
    selection: NodeSelection,
    try_data: TryData = True,
    machines: MachineFlags,
    drains: DrainFlags,
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    common: Common,
) -> None:
    """End a trial (`upgrade apply --trial`) and complete the upgrade.

    The control plane stops emulating the old version. Then etcd, the kubelets, kube-proxy and CoreDNS are upgraded as
    in `upgrade apply`. After that, you can no longer roll back without losing data.

    The trial's options apply again, such as --keep-edits and --patches. Node selection applies only to workers: all
    control plane nodes are always upgraded.
    """
    metadata = run_metrics.write_on_exit(metrics_file, common, command="upgrade finish")
    app = create_app(common, quiet=quiet)
    options = options_from_flags(app, flags, selection, machines, drains, TrialPhase.FINISH)
    _upgrade(app, options, common.output, metadata, try_data=try_data)


def _upgrade(
    app: App, options: UpgradeOptions, output: Output, metadata: Mapping[str, Any] | None, *, try_data: bool
) -> None:
    """Run the preflight checks, ask for confirmation, and upgrade."""
    log = discard if app.settings.quiet else say
    dry_run = app.settings.dry_run is not DryRun.NONE
    prepared = prepare(app, options, log, _confirm_key if has_terminal() else None)
    for line in screens.trial_status(prepared, app.clock.wall()):
        log(line)
    if prepared.blocked_by_trial:
        worst_finding = prepared.findings[0]  # they are sorted by severity
        raise Refused(f"{worst_finding.text}; nothing was changed", remedy=worst_finding.remedy)
    if try_data and not prepared.blocking_findings:
        prepared = _try_new_versions(app, prepared, log, pull_images=not dry_run)
    if prepared.blocking_findings:
        raise _refusal(app, prepared)
    if text := findings_to_show(app, prepared.findings, prepared.accepted):
        say(f"\n{text}")
    nothing_to_do = screens.nothing_to_do(prepared) if prepared.has_nothing_to_do else ""
    if nothing_to_do and not output.for_people:
        log(nothing_to_do)
    confirmation = "" if nothing_to_do else _confirmation_text(app, prepared)
    if confirmation and dry_run:  # otherwise, the prompt shows it
        log(confirmation)
    run_metadata = {**(metadata or {}), FROM_VERSION: str(prepared.facts.current)}
    # Even with nothing to do: the result document and the exit code come from the outcome.
    outcome = perform.run_plan(app, prepared.plan, summary=confirmation, metadata=run_metadata)
    perform.finish(app, outcome, output, "upgraded", result_text=_result_text(app, outcome) or nothing_to_do)


def _confirmation_text(app: App, prepared: PreparedUpgrade) -> str:
    text = screens.confirmation(prepared, _past_durations(), app.cluster_label, verbose=app.settings.verbose)
    return f"\n{text}\n"


def _refusal(app: App, prepared: PreparedUpgrade) -> Refused:
    why, remedy = refusal(prepared.blocking_findings)
    flags = accept_flags(prepared.blocking_findings)
    if prepared.loses_edits:  # kubeadm would overwrite manual edits
        remedy = "to keep the edits, upgrade with this command:"
        flags = (KEEP_EDITS,)
    elif furthest := itinerary.furthest_version(itinerary.legs(prepared)):
        remedy = f"nothing blocks the steps up to {furthest}. Fix the problems above, or upgrade that far:"
        flags = (f"--to {str(furthest).removeprefix('v')}",)
    elif flags:
        remedy = "fix the problems above, or upgrade anyway with this command:"
    if hint := _resume_hint(app):
        remedy = f"{hint}\nto start a new upgrade instead, {remedy}"
    return Refused(why, remedy=remedy, with_flags=flags)


def _result_text(app: App, outcome: RunOutcome) -> str:
    return last_lines(outcome.run, app.cluster_label, app.reader) if outcome.run else ""


def after_resume(app: App, outcome: RunOutcome, *, shown: bool) -> ResultDetails:
    """Return the last lines of a resumed upgrade or rollback."""
    return ResultDetails(json_fields={}, text=_result_text(app, outcome) if shown else "")


def _confirm_key(text: str) -> bool:
    """Ask on the terminal whether to trust a new signing key. `--yes` does not answer this."""
    return ask(f"{text}\nTrust the new key? [y/N] ")


def _resume_hint(app: App) -> str:
    """Return how to resume a stopped upgrade of this cluster; "" if there is none.

    The preflight checks of a new upgrade would trip over the half-finished one.
    """
    run = runs.resumable("upgrade", app.session.server)
    return f"an earlier upgrade has not finished; to continue it: {suggest.orchestrator('resume', run)}" if run else ""
