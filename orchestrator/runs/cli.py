"""`runs`, `runs show`, `resume` and `release`."""

from __future__ import annotations

import os
from collections.abc import Callable
from datetime import datetime
from enum import StrEnum
from importlib import import_module
from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.options import Common, Output, OutputOption, Quiet, RunId
from orchestrator.cli.output import discard, say, show, write
from orchestrator.engine import runs as engine_runs
from orchestrator.errors import BadUsage
from orchestrator.features import load, run_kind
from orchestrator.output.bodies import utc
from orchestrator.output.text import columns
from orchestrator.runs import report

_OF_ROOT = ", for each user has their own; those of root, such as nightly ones: sudo orchestrator runs"


class ReportFormat(StrEnum):
    """The form of a report."""

    TEXT = "text"
    JSON = "json"
    MARKDOWN = "markdown"
    HTML = "html"
    JUNIT = "junit"


@command("orchestrator runs", "orchestrator runs show last")
def runs(context: typer.Context, output: OutputOption = Output.TABLE) -> None:
    """List the runs that were started on this machine, newest first."""
    if below := context.invoked_subcommand:
        if not output.for_people:
            raise BadUsage(f"--output stands before `{below}`", remedy=f"orchestrator runs {below} RUN -o {output}")
        return
    listed = engine_runs.listing()
    rows = ((r.id, r.state, local_time(r.started), r.title) for r in listed)
    table = "\n".join(columns(("RUN", "STATE", "STARTED", "WHAT"), rows))
    document = {
        "kind": "RunList",
        "runs": [{"id": r.id, "state": r.state, "started": utc(r.started), "title": r.title} for r in listed],
    }
    show(output, document, table if listed else f"no runs yet{_OF_ROOT if os.geteuid() else ''}")


@command(
    "orchestrator runs show last",
    "orchestrator runs show drain-20261124-0159-7f3a -o html > drain.html",
    settings=False,
)
def show_run(
    run: RunId,
    *,
    output: Annotated[ReportFormat, typer.Option("--output", "-o", help="Format of the report.")] = ReportFormat.TEXT,
) -> None:
    """Show what a run did: its steps, what they waited for, and why it failed."""
    found = report.load(engine_runs.resolve(name_last(run)[0]))
    if output is ReportFormat.JSON:
        show(Output.JSON, {"kind": "RunReport", "run": found}, "")
    else:
        write(import_module(f"orchestrator.runs.{output}").render(found))


@command("orchestrator resume last")
def resume(run: RunId, quiet: Quiet = False, *, common: Common) -> None:
    """Continue a run where it stopped. A restore that fails early is undone."""
    run, state = name_last(run, log=discard if quiet else say)
    shown = not quiet or not common.output.for_people
    if state == "released":
        document = {"kind": "RunResult", "run": run, "command": engine_runs.kind_of(run), "outcome": state}
        if shown:
            show(common.output, document, "nothing to resume")
        return
    run = engine_runs.resolve(run)
    kind = run_kind(engine_runs.kind_of(run))
    app = application(common, quiet=quiet, live=kind.shows_progress)
    outcome = load(kind.resume)(app, run, app.resume) if kind.resume else app.resume(run)
    more, text, code = {}, "", 0
    if kind.result:
        more, text, code = load(kind.result)(app, outcome, shown=shown)
    if shown:
        document = {"kind": "RunResult", "run": outcome.run, "command": outcome.plan.kind, "outcome": "finished"}
        line = f"run {outcome.run}: {outcome.plan.title}: finished"
        show(common.output, {**document, **more}, f"{line}\n{text}" if text else line)
    if code:
        raise typer.Exit(code)


@command("orchestrator release drain-20261124-0159-7f3a", changes=True)
def release(
    run: RunId,
    abandon: Annotated[
        bool, typer.Option("--abandon", help="Close the run even if nothing can be undone. It cannot be resumed then.")
    ] = False,
    *,
    common: Common,
) -> None:
    """Undo what a stopped run changed. Only nodes that it cordoned are uncordoned.

    If the run's changes stay and there is nothing to undo, the run stays open, so that it can still be resumed.
    """
    run = engine_runs.resolve(name_last(run, releases=False)[0])
    app = application(common, live=run_kind(engine_runs.kind_of(run)).shows_progress)
    perform.undo_run(app, run, common.output, abandon=abandon)


def name_last(run: str, *, releases: bool = True, log: Callable[[str], None] = say) -> tuple[str, str]:
    """Return the ID and state of the run that `last` means, and log which it is; else `run` and ""."""
    last = engine_runs.last(releases=releases) if run == "last" else None
    if last is None:
        return run, ""
    text = f"{last.id} ({last.title}), {last.state}, started {local_time(last.started)}"
    log(f"last: {text}" if last.open else f"no run is stopped or failed; the last one: {text}")
    return last.id, last.state


def local_time(at: float) -> str:
    """Return a time for people, in the local time zone."""
    return datetime.fromtimestamp(at).astimezone().strftime("%Y-%m-%d %H:%M:%S")
