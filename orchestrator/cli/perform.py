"""What commands that change something share: find the nodes, run the plan, show the result."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import typer

from orchestrator.cli.context import attended
from orchestrator.cli.options import Output
from orchestrator.cli.output import show, tell
from orchestrator.cluster.connection import DryRun
from orchestrator.engine import runs
from orchestrator.engine.plan import Done, Plan
from orchestrator.engine.runner import Preview
from orchestrator.errors import OrchestratorError, Refused
from orchestrator.features import load, run_kind
from orchestrator.kube.protocols import Denied, EvictionAnswer
from orchestrator.operations import App, RunOutcome
from orchestrator.output import previews as plans
from orchestrator.output.text import count
from orchestrator.steps.release import aligned, next_commands

#: Results that read well after "would be", such as `drained`.
_PARTICIPLE = re.compile(r"\w+(ed|built)\b")


def carry_out(
    app: App, plan: Plan, output: Output, done: str, *, short: str = "", metadata: Mapping[str, Any] | None = None
) -> None:
    """Run the plan, show the result, and exit with its code.

    `done` is what a node is afterwards, such as `drained`. `short` is a shorter text of the plan; dry runs show each
    step instead.
    """
    finish(app, run_plan(app, plan, short=short, metadata=metadata), output, done)


def run_plan(app: App, plan: Plan, *, short: str = "", metadata: Mapping[str, Any] | None = None) -> RunOutcome:
    """Show the plan, and run it. `short` and `metadata` are as in `carry_out`."""

    def show_plan(previews: tuple[Preview, ...]) -> None:
        if not short or app.settings.dry_run is not DryRun.NONE:
            _show_plan(app, previews)
        elif not _hides_plan(app):
            tell(short)
            if stopped := runs.resumable(plan.kind, app.session.server):
                tell(f"run {stopped} has not finished. A new run leaves the cordons of that run in place\n")
                tell("".join(f"{line}\n" for line in aligned(next_commands(stopped))))

    return app.perform(plan, on_preview=show_plan, metadata=metadata)


def run_plan_or_clean_up(
    app: App, plan: Plan, *, clear: Callable[[], None], failed: Callable[[OrchestratorError], None]
) -> RunOutcome:
    """Run the plan. Call `clear` if the run did not start, and `failed` if it started and failed."""
    started = False
    try:
        outcome = run_plan(app, plan)
        started = bool(outcome.run)
    except OrchestratorError as err:
        started = bool(err.run)
        if started:
            failed(err)
        raise
    finally:
        if not started:
            clear()
    return outcome


def release_run(app: App, run: str, output: Output, *, abandon: bool = False) -> None:
    """Release a run, show the result, and exit with its code."""
    outcome = app.release(run, on_preview=lambda previews: _show_plan(app, previews), abandon=abandon)
    if kept := outcome.kept_open:
        lines = [
            f"nothing was undone: `release` cannot take back what run {kept} changed",
            f"go on:   orchestrator resume {kept}",
            f"give up: orchestrator release {kept} --abandon",
        ]
        finish(app, outcome, output, "not released", table="\n".join(lines))
        return
    released = run_kind(runs.kind_of(outcome.plan.of_run)).released
    done, table = load(released)(app, outcome) if released else ("as it was found", "")
    finish(app, outcome, output, done, table=table)


def _hides_plan(app: App) -> bool:
    """Return whether `--quiet` hides the plan. Who is asked to confirm it sees it."""
    return app.settings.quiet and (app.settings.yes or not attended())


def _show_plan(app: App, previews: tuple[Preview, ...]) -> None:
    several = len({p.step.node for p in previews}) > 1
    if app.settings.dry_run is not DryRun.NONE or (several and not _hides_plan(app)):
        tell(plans.text(previews))


def finish(
    app: App,
    outcome: RunOutcome,
    output: Output,
    done: str,
    *,
    more: Mapping[str, Any] | None = None,
    table: str = "",
    text: str = "",
) -> None:
    """Show the result, and exit with its code.

    `table` stands in place of a line for each node, and `text` follows it. `more` has more fields of the document.
    """
    answers = app.rehearse(outcome.previews) if app.settings.dry_run is DryRun.SERVER else ()
    if answers:
        tell(plans.answers_text(answers))
        _refuse_denied(answers)
    if outcome.exit_code or not app.settings.quiet or not output.for_people:
        table = table or _table(app, outcome, done)
        show(output, {**_document(app, outcome, done), **(more or {})}, f"{table}\n{text}" if text else table)
    if outcome.exit_code:
        raise typer.Exit(outcome.exit_code)


def _refuse_denied(answers: Sequence[tuple[str, EvictionAnswer]]) -> None:
    """Raise Refused if the API server would never evict some of the pods."""
    denied = [(key, answer) for key, answer in answers if isinstance(answer, Denied)]
    if denied:
        lines = [f"  {key}: {answer.why}" for key, answer in denied]
        raise Refused(
            "\n".join([f"this would be refused: the API server does not evict {count(len(denied), 'pod')}", *lines]),
            remedy="\n".join(dict.fromkeys(answer.remedy for _, answer in denied)),
        )


def suffix(app: App) -> str:
    """Return what follows a result to say that it is one of a dry run."""
    return {DryRun.NONE: "", DryRun.CLIENT: " (dry run)", DryRun.SERVER: " (server dry run)"}[app.settings.dry_run]


def _table(app: App, outcome: RunOutcome, done: str) -> str:
    """Return a line for each node, or one for the plan if its steps are not on nodes."""
    previews, end = outcome.previews, suffix(app)
    if previews and not any(p.step.params.ON_NODE for p in previews):
        idle = all(isinstance(p.decision, Done) for p in previews)
        return f"{outcome.plan.title}: {'nothing to do' if idle else _would_be(done, end)}{end}"
    lines = []
    for node in outcome.plan.nodes():
        steps = [p for p in previews if p.step.node == node]
        if why := next((p.decision.why for p in steps if p.step.params.EXPLAINS and isinstance(p.decision, Done)), ""):
            lines.append(f"node/{node}: {why}{end}")
            continue
        result = next((p.step.params.RESULT for p in reversed(steps) if p.step.params.RESULT), done)
        already = all(isinstance(p.decision, Done) for p in steps)
        lines.append(f"node/{node} {f'already {result}' if already else _would_be(result, end)}{end}")
    return "\n".join(lines) or f"{outcome.plan.title}: nothing to do"


def _would_be(result: str, end: str) -> str:
    return f"would be {result}" if end and _PARTICIPLE.match(result) else result


def _document(app: App, outcome: RunOutcome, done: str) -> dict[str, Any]:
    return {
        "kind": "RunResult",
        "run": outcome.run or None,
        "command": outcome.plan.kind,
        "dryRun": app.settings.dry_run.value,
        "outcome": done if not outcome.exit_code else "needed",
        "steps": [plans.step_body(p) for p in outcome.previews],
    }
