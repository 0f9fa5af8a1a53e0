"""`orchestrator cluster stop` and `orchestrator cluster start`."""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Annotated, Any

import typer

from orchestrator.cli import perform
from orchestrator.cli.context import application, split
from orchestrator.cli.declare import command
from orchestrator.cli.options import Common, DryRunChoice, Recipient, complete_nodes
from orchestrator.cli.output import say, tell, warn
from orchestrator.engine.plan import Plan
from orchestrator.errors import Refused
from orchestrator.etcd.backup.plan import BackupRequest
from orchestrator.kube.durations import duration
from orchestrator.operations import App, RunOutcome
from orchestrator.power import command as power
from orchestrator.power import order, output
from orchestrator.power import plan as planner
from orchestrator.power.api_steps import AwaitApplicationsParams, UntaintNodesParams, read_comebacks

Without = Annotated[
    list[str] | None,
    typer.Option(
        "--without", metavar="HOST", help="Leave this host as it is. Can be repeated.", autocompletion=complete_nodes
    ),
]
ControlPlaneHost = Annotated[
    str,
    typer.Option(
        "--node", metavar="[USER@]HOST", help="A control plane, if the API is down.", show_default="the saved nodes"
    ),
]
Timeout = Annotated[str, typer.Option("--timeout", metavar="DURATION", help="Time for each step. 0: no limit.")]


@command("orchestrator cluster stop --dry-run", "orchestrator cluster stop --poweroff", ssh=True, changes=True)
def stop(
    poweroff: Annotated[bool, typer.Option("--poweroff", help="Power the hosts off at the end.")] = False,
    stage: Annotated[
        list[str] | None,
        typer.Option(
            "--stage", metavar="NAMESPACE[/NAME]=STAGE",
            help=f"Stop these in another stage: {', '.join(order.STAGES)}. Can be repeated.",
        ),
    ] = None,
    delete_emptydir_data: Annotated[
        bool, typer.Option("--delete-emptydir-data", help="Also delete pods with emptyDir volumes, in their turn.")
    ] = False,
    snapshot: Annotated[bool, typer.Option("--snapshot/--no-snapshot", help="Take a snapshot of etcd first.")] = True,
    to: Annotated[
        list[str] | None,
        typer.Option(
            "--to", metavar="DEST", envvar="ORCHESTRATOR_BACKUP_TO", show_default="this user's directory",
            help="Where the snapshot is stored, as for `etcd backup`. Can be repeated.",
        ),
    ] = None,
    recipient: Recipient = None,
    without: Without = None,
    node: ControlPlaneHost = "",
    timeout: Timeout = "10m",
    *,
    common: Common,
) -> None:  # fmt: skip
    """Stop the whole cluster, in an order that loses no data.

    First a snapshot of etcd is taken. Then applications stop before what they store their data in, then workers,
    control planes, and etcd last. Nothing is scaled, and budgets do not apply.

    The cluster stays stopped, also when its hosts boot, until `orchestrator cluster start`.
    """
    backup = BackupRequest(destinations=tuple(to or ()), recipients=tuple(recipient or ()), reason="pre-stop")
    options = power.StopOptions(
        stages=order.parse_stages(split(stage)),
        delete_emptydir_data=delete_emptydir_data,
        backup=backup if snapshot else None,
        poweroff=poweroff,
        node=node,
        without=split(without),
        timeout_s=duration(timeout, "--timeout") or None,
    )
    app = application(common)
    request = power.prepare_stop(app, options, say, warn)
    dry = common.dry_run is not DryRunChoice.NONE
    outcome = _run(app, planner.stop(request), output.stop_text(request, sys.maxsize if dry else output.NAMES))
    more = output.document([(each, None) for each in request.record.applications])
    table = f"the cluster would be stopped{perform.suffix(app)}" if dry else output.stopped_text(request)
    perform.finish(app, outcome, common.output, "stopped", more=more, table=table)


@command("orchestrator cluster start", "orchestrator cluster start --node root@10.0.0.11", ssh=True, changes=True)
def start(
    without: Without = None,
    node: ControlPlaneHost = "",
    timeout: Timeout = "10m",
    stage_timeout: Annotated[
        str, typer.Option("--stage-timeout", metavar="DURATION", help="Then the next stage starts anyway.")
    ] = "2m",
    *,
    common: Common,
) -> None:
    """Start a stopped cluster, and wait until it is as it was.

    The command waits until all hosts are on. It starts etcd, control planes and workers, then the applications, each
    stage after what it needs. It ends when each application has as many ready pods as before the stop.

    It works from any machine, after a stop that was interrupted, and after a power cut.
    """
    timeout_s, stage_s = duration(timeout, "--timeout") or None, duration(stage_timeout, "--stage-timeout")
    dry = common.dry_run is not DryRunChoice.NONE
    app = application(common)
    request = power.prepare_start(app, node, split(without), timeout_s, 0.0 if dry else timeout_s, warn)
    outcome = _run(app, planner.start(replace(request, stage_s=stage_s)), output.start_text(request))
    if outcome.exit_code:
        perform.finish(
            app, outcome, common.output, "started", table=f"the cluster would be started{perform.suffix(app)}"
        )
    if obstacle := request.obstacle:
        raise Refused(f"the services are started, but cannot work: {obstacle.why}", remedy=obstacle.remedy)
    more, table, _ = result(app, outcome)
    perform.finish(app, outcome, common.output, "started", more=more, table=table)


def _run(app: App, plan: Plan, text: str) -> RunOutcome:
    """Show the order, and run the plan. A line for each step would hide the order, so only `-o json` has the steps."""
    return app.perform(plan, on_preview=lambda _: tell(text))


def result(app: App, outcome: RunOutcome, *, shown: bool = True) -> tuple[dict[str, Any], str, int]:
    """Return what a start adds to its result: as JSON, as text, and the exit code."""
    waited = next(outcome.plan.steps_of(AwaitApplicationsParams), None)
    if waited is None or not shown:
        return {}, "", 0
    back = read_comebacks(app.reader, waited.params)
    absent = next(outcome.plan.steps_of(UntaintNodesParams)).params.absent
    return output.document([(each.application, each.ready) for each in back]), output.started_text(back, absent), 0


def released(app: App, outcome: RunOutcome) -> tuple[str, str]:
    """Return the result of the release of a stop."""
    return "as it was found", "" if outcome.exit_code else result(app, outcome)[1]


def resume(app: App, run: str, go_on: Callable[[str], RunOutcome]) -> RunOutcome:
    """Resume a stop or a start with `go_on`, unless a later run has undone it."""
    power.check_not_superseded(app, run)
    return go_on(run)
