"""`orchestrator cluster stop` and `orchestrator cluster start`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.completion import complete_nodes
from orchestrator.cli.context import create_app, split_commas
from orchestrator.cli.declare import command
from orchestrator.cli.options import NODES, Common, DryRunChoice, Recipient
from orchestrator.cli.output import say, warn, write_stderr
from orchestrator.cli.result_lines import ResultDetails
from orchestrator.commands.cluster import order, output
from orchestrator.commands.cluster import plan as planner
from orchestrator.commands.cluster.api_steps import AwaitApplications, UntaintNodes, read_application_states
from orchestrator.commands.cluster.command import (
    StartOptions,
    StopOptions,
    prepare_start,
    prepare_stop,
)
from orchestrator.commands.cluster.host_steps import Flush
from orchestrator.engine import runs
from orchestrator.engine.plan import Plan
from orchestrator.errors import Refused
from orchestrator.kube.durations import duration
from orchestrator.maintenance.backups.plan import BackupRequest
from orchestrator.maintenance.preflight import findings_text
from orchestrator.operations import WORK_NEEDED, App, RunOutcome

_APPLICATIONS = "Applications"
#: The JSON `outcome` of an undone stop.
_UNDONE_IN_JSON = "as it was found"

SkipNodes = Annotated[
    list[str] | None,
    typer.Option(
        "--skip-node", "--without", metavar="HOST", rich_help_panel=NODES, autocompletion=complete_nodes,
        help="Leave this host as it is, for example because it is down. Can be repeated.",
    ),
]  # fmt: skip
Via = Annotated[
    str,
    typer.Option(
        "--via", "--node", metavar="[USER@]HOST", rich_help_panel=NODES, show_default="the saved node list",
        help="If the API is down, find the other hosts through this control plane node.",
    ),
]  # fmt: skip
Timeout = Annotated[
    str, typer.Option("--timeout", metavar="DURATION", help="The time limit for each step. 0 means no limit.")
]


@command(
    "orchestrator cluster stop --dry-run",
    "orchestrator cluster stop --poweroff",
    "orchestrator cluster stop --stage shop/mysql=databases",
    ssh=True,
    makes_changes=True,
    exits={40: "The etcd backup failed"},
)
def stop(
    poweroff: Annotated[bool, typer.Option("--poweroff", help="Power off the hosts at the end.")] = False,
    stage: Annotated[
        list[str] | None,
        typer.Option(
            "--stage", metavar="NAMESPACE[/NAME]=STAGE", rich_help_panel=_APPLICATIONS,
            help=f"Move applications to another stage. In stop order: {', '.join(order.STAGES)}. Can be repeated.",
        ),
    ] = None,
    delete_emptydir_data: Annotated[
        bool,
        typer.Option(
            "--delete-emptydir-data", rich_help_panel=_APPLICATIONS,
            help="Delete pods with emptyDir volumes too, instead of stopping them in place. Their data is lost.",
        ),
    ] = False,
    snapshot: Annotated[bool, typer.Option("--snapshot/--no-snapshot", help="Back up etcd first.")] = True,
    to: Annotated[
        list[str] | None,
        typer.Option(
            "--to", metavar="DEST", envvar="ORCHESTRATOR_BACKUP_TO", show_default="your state directory",
            help="Where to store the snapshot, as for `etcd backup`. Can be repeated.",
        ),
    ] = None,
    recipient: Recipient = None,
    skip_nodes: SkipNodes = None,
    via: Via = "",
    timeout: Timeout = "10m",
    *,
    common: Common,
) -> None:  # fmt: skip
    """Shut down the whole cluster gracefully.

    After an etcd backup, applications stop before the databases and storage that they use. Workers follow, then control
    plane nodes, and etcd last. Nothing is scaled down, and PDBs do not apply.

    The cluster stays stopped until you run `orchestrator cluster start`, even if its hosts reboot.
    """
    backup = BackupRequest(destinations=tuple(to or ()), recipients=tuple(recipient or ()), reason="pre-stop")
    options = StopOptions(
        stages=order.parse_stages(split_commas(stage)),
        delete_emptydir_data=delete_emptydir_data,
        backup=backup if snapshot else None,
        poweroff=poweroff,
        via=via,
        skipped_hosts=split_commas(skip_nodes),
        timeout_s=duration(timeout, "--timeout") or None,
    )
    app = create_app(common)
    request = prepare_stop(app, options, say, warn)
    dry_run = common.dry_run is not DryRunChoice.NONE
    plan = perform.with_health_checks(app, planner.stop(request))  # adds the checks of the whole cluster
    outcome = _run(app, plan, output.stop_text(request, verbose=dry_run or common.verbose))
    json_fields = output.stop_document(request.record.applications)
    if dry_run:
        summary = f"The cluster would be stopped{perform.result_suffix(app)}."
    else:
        summary = output.stopped_text(request, outcome.took_s, to or [str(runs.snapshots())])
    perform.finish(app, outcome, common.output, "stopped", json_fields=json_fields, result_text=summary)


@command(
    "orchestrator cluster start",
    "orchestrator cluster start --via root@10.0.0.11",
    "orchestrator cluster start --skip-node worker-3",
    ssh=True,
    makes_changes=True,
    exits={20: "Refused by a safety check, or the API cannot start: expired certificates or no etcd quorum"},
)
def start(
    skip_nodes: SkipNodes = None,
    via: Via = "",
    timeout: Timeout = "10m",
    stage_timeout: Annotated[
        str,
        typer.Option(
            "--stage-timeout", metavar="DURATION", help="How long to wait for a stage before starting the next."
        ),
    ] = "2m",
    *,
    common: Common,
) -> None:
    """Start a stopped cluster, and wait for its applications.

    Once all hosts are powered on, it starts etcd, the control plane and the workers, then the applications in stages.
    It finishes when each application has as many ready pods as before the stop.

    It works from any machine, and also after an interrupted stop or a power outage.
    """
    timeout_s = duration(timeout, "--timeout") or None
    stage_timeout_s = duration(stage_timeout, "--stage-timeout")
    dry_run = common.dry_run is not DryRunChoice.NONE
    app = create_app(common)
    options = StartOptions(
        via=via,
        skipped_hosts=split_commas(skip_nodes),
        timeout_s=timeout_s,
        stage_timeout_s=stage_timeout_s,
        wait_for_hosts_s=0.0 if dry_run else timeout_s,
    )
    request = prepare_start(app, options, warn)
    plan = planner.start(request)
    # With a blocker, such as expired certificates, the API stays down. The services start anyway: a repair needs them.
    if not request.api_blockers:
        plan = perform.with_health_checks(app, plan)
    outcome = _run(app, plan, output.start_text(request, app.cluster_label, verbose=dry_run or common.verbose))
    if outcome.exit_code == WORK_NEEDED:  # only after a dry run
        summary = f"The cluster would be started{perform.result_suffix(app)}."
        perform.finish(app, outcome, common.output, "started", result_text=summary)
    elif request.api_blockers:
        raise Refused(
            f"the services were started, but the API cannot work\n{findings_text(request.api_blockers, accepted=())}",
            remedy="fix the problems above, then run the command again",
        )
    else:
        started = start_result(app, outcome)
        perform.finish(
            app, outcome, common.output, "started", json_fields=started.json_fields, result_text=started.text
        )


def _run(app: App, plan: Plan, text: str) -> RunOutcome:
    """Run the plan, with `text` as its preview: the order in which applications and hosts stop or start.

    The usual line for each step would hide that order, so only `-o json` lists steps.
    """
    return app.perform(plan, on_preview=lambda _: write_stderr(text))


def stop_result(app: App, outcome: RunOutcome, *, shown: bool) -> ResultDetails:
    """Return the next steps after a resumed stop, unless it had already finished: the cluster may be running again."""
    if not shown or not app.started_journal:
        return ResultDetails(json_fields={}, text="")
    poweroff = any(step.params.poweroff for step in outcome.plan.steps_of(Flush.Params))
    return ResultDetails(json_fields={}, text=output.resumed_stop_text(poweroff=poweroff))


def start_result(app: App, outcome: RunOutcome, *, shown: bool = True) -> ResultDetails:
    """Count the ready pods after a start. `orchestrator resume` also calls this, and may not show the result."""
    wait_step = next(outcome.plan.steps_of(AwaitApplications.Params), None)  # a plan with an API blocker has none
    if wait_step is None or not shown:
        return ResultDetails(json_fields={}, text="")
    states = read_application_states(app.reader, wait_step.params)
    skipped_hosts = next(outcome.plan.steps_of(UntaintNodes.Params)).params.skipped_hosts
    was_already_running = not outcome.run  # no run is created if there is nothing to do
    text = output.started_text(states, skipped_hosts, took_s=None if was_already_running else outcome.took_s)
    return ResultDetails(output.start_document(states), text)


def undo_result(app: App, outcome: RunOutcome) -> tuple[str, str]:
    """Return the result of undoing a stop, which starts the cluster: its JSON outcome, and its text."""
    is_preview = outcome.exit_code == WORK_NEEDED
    text = "" if is_preview else start_result(app, outcome).text
    return _UNDONE_IN_JSON, text
