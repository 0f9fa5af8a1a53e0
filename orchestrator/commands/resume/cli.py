"""`resume`."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from orchestrator.cli.completion import complete_checks
from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.exit_codes import MEANINGS
from orchestrator.cli.options import Common, Quiet, RunId, Yes
from orchestrator.cli.output import discard, say, show
from orchestrator.cli.perform import verification_result
from orchestrator.cli.run_selection import resolve_last
from orchestrator.commands.resume.accept import accept_unhealthy
from orchestrator.engine import runs as engine_runs
from orchestrator.engine.plan import display_title
from orchestrator.features import load, run_kind
from orchestrator.messages.text import elapsed, paragraphs
from orchestrator.operations import App, RunOutcome

_STOPPED_EXITS = {exit_code: MEANINGS[exit_code] for exit_code in (11, 20, 21, 30, 130)}
Accept = Annotated[
    list[str] | None,
    typer.Option(
        "--accept", metavar="Unhealthy=NAME", autocompletion=complete_checks,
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
def resume(run: RunId, accept: Accept = None, quiet: Quiet = False, yes: Yes = False, *, common: Common) -> None:
    """Continue a run where it stopped.

    The run keeps its options. Finished steps are skipped, and each remaining step gets its full timeout again. An etcd
    restore that fails early is undone automatically.

    A run is refused if the cluster or a later run has overtaken it. If it was left over an hour ago, resume shows what
    remains, and asks. Without a terminal, only a run that discards data needs --yes.
    """
    # `state` is only known for `last`, and is "" for any other name.
    run_or_prefix, state = resolve_last(run, log=discard if quiet else say)
    shows_result = not quiet or not common.output.for_people
    was_undone = state == "released"
    if was_undone:
        document = _document(run_or_prefix, engine_runs.kind_of(run_or_prefix), state)
        if shows_result:
            show(common.output, document, f"Run {run_or_prefix} was undone; there is nothing to resume.")
        return

    run_id = engine_runs.resolve(run_or_prefix)
    if accept:
        accept_unhealthy(run_id, accept)
    kind = run_kind(engine_runs.kind_of(run_id))
    app = create_app(common, quiet=quiet, live=kind.shows_progress, yes=yes)
    # A kind of run can name functions that wrap the resume, and that add to its result. `load` imports them.
    if kind.resume_wrapper:
        wrapper = load(kind.resume_wrapper)
        outcome = wrapper(app, run_id, app.resume)
    else:
        outcome = app.resume(run_id)

    result_fields, details, exit_code = {}, "", 0
    if kind.result:
        result_fields, details, exit_code = load(kind.result)(app, outcome, shown=shows_result)
    if shows_result:
        _show_result(app, outcome, common, result_fields, details)
    if exit_code:
        raise typer.Exit(exit_code)


def _show_result(app: App, outcome: RunOutcome, common: Common, result_fields: dict[str, Any], details: str) -> None:
    document = _document(outcome.run, outcome.plan.kind, "finished") | result_fields
    name = f"{outcome.run} ({display_title(outcome.plan.title)})"
    had_work_left = bool(app.started_journal)
    if had_work_left:
        verification_fields, verification_text = verification_result(outcome)
        document |= verification_fields
        what = "run" if app.origin and app.origin.run != outcome.run else "the rest of run"  # it may have started again
        headline = f"Finished {what} {name} in {elapsed(outcome.took_s)}."
    else:
        headline, verification_text = f"Run {name} had already finished.", ""
    show(common.output, document, paragraphs([headline, details], [verification_text]))


def _document(run: str, kind: str, outcome: str) -> dict[str, Any]:
    return {"kind": "RunResult", "run": run, "command": kind, "outcome": outcome}
