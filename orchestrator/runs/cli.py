"""`runs`, `runs show`, `resume` and `undo`."""

from __future__ import annotations

import os
from collections.abc import Callable
from datetime import datetime
from enum import StrEnum
from importlib import import_module
from typing import Annotated

import typer

from orchestrator import suggest
from orchestrator.cli import perform
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.exit_codes import MEANINGS
from orchestrator.cli.options import Common, Output, OutputOption, Quiet, RunId, Verbose
from orchestrator.cli.output import discard, say, show, write
from orchestrator.engine import runs as engine_runs
from orchestrator.engine.plan import display_title
from orchestrator.errors import BadUsage
from orchestrator.features import load, run_kind
from orchestrator.output.bodies import utc
from orchestrator.output.text import columns
from orchestrator.runs import report, text, words
from orchestrator.text import elapsed

_STOPPED_EXITS = {code: MEANINGS[code] for code in (11, 20, 21, 30, 130)}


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
    if below := context.invoked_subcommand:
        if not output.for_people:
            raise BadUsage(
                f"--output must come after `{below}`", remedy=suggest.orchestrator("runs", below, "RUN", "-o", output)
            )
        return
    listed = engine_runs.listing()
    rows = ((r.id, words.state(r.state), local_time(r.started), display_title(r.title)) for r in listed)
    header = ("RUN", "STATE", "STARTED", "WHAT")
    table = "\n".join(columns(header, rows, optional=("STARTED",), wide=output is Output.WIDE))
    document = {
        "kind": "RunList",
        "runs": [{"id": r.id, "state": r.state, "started": utc(r.started), "title": r.title} for r in listed],
    }
    show(output, document, table if listed else _no_runs())


def _no_runs() -> str:
    if os.geteuid() == 0:
        return "no runs yet"
    return f"no runs yet\nEach user has their own runs. To list root's: sudo {suggest.orchestrator('runs')}"


@command(
    "orchestrator runs show last",
    "orchestrator runs show last -v",
    "orchestrator runs show drain-20261124-0159-7f3a -o html > drain.html",
    settings=False,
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
    found = report.load(engine_runs.resolve(resolve_last(run)[0]))
    if output is ReportFormat.JSON:
        show(Output.JSON, {"kind": "RunReport", "run": found}, "")
    elif output is ReportFormat.TEXT:
        show(Output.TABLE, {}, text.render(found, verbose=verbose))
    else:
        write(import_module(f"orchestrator.runs.{output}").render(found))


@command(
    "orchestrator resume last",
    "orchestrator resume drain-20261124-0159-7f3a",
    exits={**_STOPPED_EXITS, 4: "Paused again"},
)
def resume(run: RunId, quiet: Quiet = False, *, common: Common) -> None:
    """Continue a run where it stopped.

    The run keeps its options. Finished steps are skipped, and each remaining step gets its full timeout again. An etcd
    restore that fails early is undone automatically.
    """
    run, state = resolve_last(run, log=discard if quiet else say)
    shown = not quiet or not common.output.for_people
    if state == "released":
        document = {"kind": "RunResult", "run": run, "command": engine_runs.kind_of(run), "outcome": state}
        if shown:
            show(common.output, document, f"Run {run} was undone; there is nothing to resume.")
        return
    run = engine_runs.resolve(run)
    kind = run_kind(engine_runs.kind_of(run))
    app = application(common, quiet=quiet, live=kind.shows_progress)
    outcome = load(kind.resume)(app, run, app.resume) if kind.resume else app.resume(run)
    more, details, code = {}, "", 0
    if kind.result:
        more, details, code = load(kind.result)(app, outcome, shown=shown)
    if shown:
        document = {"kind": "RunResult", "run": outcome.run, "command": outcome.plan.kind, "outcome": "finished"}
        name = f"{outcome.run} ({display_title(outcome.plan.title)})"
        line = f"Run {name} had already finished."
        if app.begun:
            line = f"Finished the rest of run {name} in {elapsed(outcome.took_s)}."
        show(common.output, {**document, **more}, f"{line}\n{details}" if details else line)
    if code:
        raise typer.Exit(code)


@command(
    "orchestrator undo last --dry-run",
    "orchestrator undo drain-20261124-0159-7f3a",
    "orchestrator undo upgrade-20261124-0210-91c2 --abandon",
    changes=True,
    exits={11: MEANINGS[11], 20: "The run cannot be undone"},
)
def undo(
    run: RunId,
    abandon: Annotated[
        bool,
        typer.Option("--abandon", help="Close the run even if nothing can be undone. It can no longer be resumed."),
    ] = False,
    *,
    common: Common,
) -> None:
    """Undo the changes of a stopped or finished run. What that does depends on the run's command.

    After cordon or drain, it uncordons the nodes that the run cordoned. Evicted pods are not moved back.

    After upgrade apply, os-upgrade or reboot, it uncordons the nodes, and they keep their current versions. To go back
    to an earlier Kubernetes version, use upgrade rollback.

    After etcd restore, it swaps etcd's old data back in. The API is down while it does, and all changes made since the
    restore are lost.

    After an unfinished node add, node remove, etcd replace-member or upgrade rollback, it reverts the steps so far, if
    that is still possible. After cluster stop, it starts the cluster. After resources restore, the restored objects
    stay. After play, it undoes the command that was running. Certificate changes cannot be undone.

    If none of the run's changes can be undone, the run stays open so that you can resume it. Use --dry-run to see
    the exact steps first.
    """
    run = engine_runs.resolve(resolve_last(run, releases=False)[0])
    app = application(common, live=run_kind(engine_runs.kind_of(run)).shows_progress)
    perform.undo_run(app, run, common.output, abandon=abandon)


def resolve_last(run: str, *, releases: bool = True, log: Callable[[str], None] = say) -> tuple[str, str]:
    """Return the ID and state of the run that `last` refers to, and log it. Otherwise return `run` and ""."""
    last = engine_runs.last(releases=releases) if run == "last" else None
    if last is None:
        return run, ""
    log(f"last: {last.id} ({display_title(last.title)}), {words.state(last.state)}, started {local_time(last.started)}")
    return last.id, last.state


def local_time(at: float) -> str:
    """Return a time for people, in the local time zone."""
    return datetime.fromtimestamp(at).astimezone().strftime("%Y-%m-%d %H:%M:%S")
