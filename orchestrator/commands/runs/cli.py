"""`runs` and `runs show`."""

from __future__ import annotations

import os
from enum import StrEnum
from typing import Annotated

import typer

from orchestrator.cli.completion import complete_runs
from orchestrator.cli.declare import command
from orchestrator.cli.options import Common, Output, OutputOption, RunId, Verbose
from orchestrator.cli.output import show, write
from orchestrator.cli.run_selection import local_time, resolve_last
from orchestrator.commands.runs import text
from orchestrator.engine import runs as engine_runs
from orchestrator.engine.plan import display_title
from orchestrator.errors import BadUsage
from orchestrator.maintenance.automation.fleet.model import JobSettings
from orchestrator.maintenance.runs.reports import formatting, report
from orchestrator.maintenance.runs.reports.formats import render
from orchestrator.maintenance.runs.reports.run_state import process_id
from orchestrator.messages import suggest
from orchestrator.output.bodies import utc
from orchestrator.output.text import columns
lazy from orchestrator.cli.context import create_app
lazy from orchestrator.commands.runs.follow import follow_job, follow_run


class ReportFormat(StrEnum):
    """The format of a report."""

    TEXT = "text"
    JSON = "json"
    MARKDOWN = "markdown"
    HTML = "html"
    JUNIT = "junit"


@command("orchestrator runs", "orchestrator runs show last")
def runs(context: typer.Context, output: OutputOption = Output.TABLE) -> None:
    """List the runs that were started on this machine, newest first."""
    if subcommand := context.invoked_subcommand:  # Typer also calls this function before `show` and `follow`
        if not output.for_people:
            raise BadUsage(
                f"--output must come after `{subcommand}`",
                remedy=suggest.orchestrator(
                    "runs", subcommand, *([] if subcommand == "list" else ["RUN"]), "-o", output
                ),
            )
        return
    summaries = engine_runs.listing()
    rows = ((run.id, _state(run), local_time(run.started), display_title(run.title)) for run in summaries)
    header = ("RUN", "STATE", "STARTED", "WHAT")
    table = "\n".join(columns(header, rows, optional=("STARTED",), wide=output is Output.WIDE))
    document = {
        "kind": "RunList",
        "runs": [
            {"id": run.id, "state": run.state, "started": utc(run.started), "title": run.title}
            | ({"superseded": run.superseded} if run.superseded else {})
            | ({"abandoned": True} if run.abandoned else {})
            for run in summaries
        ],
    }
    show(output, document, table if summaries else _no_runs())


def _state(run: engine_runs.RunSummary) -> str:
    if run.open and run.superseded:
        return "superseded"
    state = formatting.state(run.state, run.id)
    pid = process_id(run.id, run.state)
    return f"{state} (PID {pid})" if pid else state


def _no_runs() -> str:
    if os.geteuid() == 0:
        return "no runs yet"
    return f"no runs yet\nEach user has their own runs. To list root's: sudo {suggest.orchestrator('runs')}"


@command(
    "orchestrator runs show last",
    "orchestrator runs show last -v",
    "orchestrator runs show drain-20261124-0159-7f3a -o html > drain.html",
    reads_settings=False,
)
def show_run(
    run: RunId,
    *,
    output: Annotated[
        ReportFormat, typer.Option("--output", "-o", metavar="FORMAT", help="text, json, markdown, html or junit.")
    ] = ReportFormat.TEXT,
    verbose: Verbose = False,
) -> None:
    """Show what a run did: its steps, what they waited for, and why it failed.

    With -v, the text also lists every wait, and each command that ran on a host with its output, such as kubeadm's.
    """
    run, _state_of_last = resolve_last(run)
    details = report.load(engine_runs.resolve(run))
    if output is ReportFormat.JSON:
        show(Output.JSON, {"kind": "RunReport", "run": details}, "")
    elif output is ReportFormat.TEXT:
        show(Output.TABLE, {}, text.render(details, verbose=verbose))
    else:
        write(render(details, output))


@command(
    "orchestrator runs follow last",
    "orchestrator runs follow job/prod-1-3fa2c1d0 --context management",
    output=False,
    exits={0: "The run finished; otherwise, the run's own exit code", 130: "Interrupted, or the run was killed"},
)
def follow(
    run: Annotated[
        str,
        typer.Argument(
            metavar="RUN", help="A run ID, a prefix of one, `last`, or job/NAME.", autocompletion=complete_runs
        ),
    ],
    namespace: Annotated[
        str, typer.Option("--namespace", "-n", metavar="NAMESPACE", help="Namespace of the Job.")
    ] = JobSettings().namespace,
    *,
    common: Common,
) -> None:
    """Show the output of a run until it ends, and exit with its code.

    Ctrl-C stops the watching, not the run.
    """
    if run.startswith("job/"):
        raise typer.Exit(follow_job(create_app(common, quiet=True), namespace, run.removeprefix("job/")))
    run, _state_of_last = resolve_last(run)
    raise typer.Exit(follow_run(engine_runs.resolve(run)))
