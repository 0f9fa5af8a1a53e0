"""`resume`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.exit_codes import MEANINGS
from orchestrator.cli.options import Common, Quiet, RunId
from orchestrator.cli.output import discard, say, show
from orchestrator.cli.perform import verification_result
from orchestrator.cli.run_selection import resolve_last
from orchestrator.commands.resume.accept import accept_unhealthy
from orchestrator.engine import runs as engine_runs
from orchestrator.engine.plan import display_title
from orchestrator.features import load, run_kind
from orchestrator.text import elapsed

_STOPPED_EXITS = {exit_code: MEANINGS[exit_code] for exit_code in (11, 20, 21, 30, 130)}
Accept = Annotated[
    list[str] | None,
    typer.Option(
        "--accept", metavar="Unhealthy=NAME",
        help="Continue even though this node, or this workload (NAMESPACE/NAME), is unhealthy. Can be repeated.",
    ),
]  # fmt: skip


@command(
    "orchestrator resume last",
    "orchestrator resume drain-20261124-0159-7f3a",
    "orchestrator resume last --accept Unhealthy=shop/web",
    detach=True,
    exits={**_STOPPED_EXITS, 4: "Paused again"},
)
def resume(run: RunId, accept: Accept = None, quiet: Quiet = False, *, common: Common) -> None:
    """Continue a run where it stopped.

    The run keeps its options. Finished steps are skipped, and each remaining step gets its full timeout again. An etcd
    restore that fails early is undone automatically.
    """
    run, state = resolve_last(run, log=discard if quiet else say)
    shows_result = not quiet or not common.output.for_people
    was_undone = state == "released"
    if was_undone:
        document = {"kind": "RunResult", "run": run, "command": engine_runs.kind_of(run), "outcome": state}
        if shows_result:
            show(common.output, document, f"Run {run} was undone; there is nothing to resume.")
        return
    run = engine_runs.resolve(run)
    if accept:
        accept_unhealthy(run, accept)
    kind = run_kind(engine_runs.kind_of(run))
    app = application(common, quiet=quiet, live=kind.shows_progress)
    # A kind of run can name functions that wrap the resume, and that add to its result. `load` imports them.
    outcome = load(kind.resume)(app, run, app.resume) if kind.resume else app.resume(run)
    result_fields, details, exit_code = {}, "", 0
    if kind.result:
        result_fields, details, exit_code = load(kind.result)(app, outcome, shown=shows_result)
    if shows_result:
        document = {"kind": "RunResult", "run": outcome.run, "command": outcome.plan.kind, "outcome": "finished"}
        name = f"{outcome.run} ({display_title(outcome.plan.title)})"
        line = f"Run {name} had already finished."
        had_work_left = bool(app.started_journal)
        if had_work_left:
            line = f"Finished the rest of run {name} in {elapsed(outcome.took_s)}."
        verification_fields, verification_text = verification_result(outcome) if had_work_left else ({}, "")
        show(
            common.output,
            {**document, **result_fields, **verification_fields},
            "\n".join(filter(None, (line, details, verification_text))),
        )
    if exit_code:
        raise typer.Exit(exit_code)
