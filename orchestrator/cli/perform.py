"""What all commands that make changes share: show the plan, run it, and show the result."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NoReturn

import typer

from orchestrator.cli.command_line import AFTER_CHANGES_VARIABLE, root_command
from orchestrator.cli.context import has_terminal
from orchestrator.cli.hook_summary import show_hooks
from orchestrator.cli.options import Output
from orchestrator.cli.output import say, show, write_stderr
from orchestrator.cli.result_lines import default_result_text, dry_run_found_work, undo_result_text
from orchestrator.cli.server_dry_run import check_server_dry_run
from orchestrator.cli.workload_names import check_workload_names
from orchestrator.cluster.connection import DryRun
from orchestrator.engine import runs
from orchestrator.engine.actions import action_type
from orchestrator.engine.json_lines import JsonLines
from orchestrator.engine.plan import Done, Plan, display_title
from orchestrator.engine.runner import Preview
from orchestrator.errors import OrchestratorError
from orchestrator.features import load, run_kind
from orchestrator.maintenance.drain.cordon_steps import with_reason
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.runs.undo import aligned, next_commands
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed, names, paragraphs
from orchestrator.operations import App, RunOutcome
from orchestrator.output import previews as preview_output
lazy from orchestrator.cli.verification import add_checks, verification_report

#: A longer list of steps needs -v, so that the confirmation fits on one screen.
_MAX_STEPS = 12
#: The values of `outcome` in the JSON result of an undo. Scripts compare them, so their wording cannot change.
_OUTCOME_UNDONE = "as it was found"
_OUTCOME_NOT_UNDONE = "not released"


def run_and_finish(
    app: App,
    plan: Plan,
    output: Output,
    json_outcome: str,
    *,
    summary: str = "",
    metadata: Mapping[str, Any] | None = None,
) -> None:
    """Run the plan, show the result, and exit with its code. See `run_plan` and `finish` for the parameters."""
    outcome = run_plan(app, plan, summary=summary, metadata=metadata)
    finish(app, outcome, output, json_outcome)


def run_plan(
    app: App, plan: Plan, *, summary: str = "", metadata: Mapping[str, Any] | None = None, terminal_asks: bool = False
) -> RunOutcome:
    """Show the plan, ask for confirmation if it needs one, and run it.

    `summary` is shown right before the question, instead of the steps. A dry run lists the steps, and -v shows both.
    `metadata` is stored with the run. Pass `terminal_asks` for API downtime, or for a file that is replaced.
    """

    def show_preview(previews: tuple[Preview, ...]) -> None:
        if os.environ.get(AFTER_CHANGES_VARIABLE) and all(isinstance(each.decision, Done) for each in previews):
            say("  its work depends on the steps before it; right now, it would change nothing")
            raise typer.Exit
        _show_steps(app, previews, summarized=bool(summary))
        if not _hides_plan(app) and not _logs_json(app):
            show_hooks(plan)

    if drain := next(plan.steps_of(DrainParams), None):
        check_workload_names(app, drain.params)
    if app.settings.cordon_reason:
        plan = with_reason(plan, app.settings.cordon_reason)
    return app.perform(
        with_health_checks(app, plan),
        on_preview=show_preview,
        on_ready=lambda: _announce_plan(app, plan, summary),
        metadata=metadata,
        terminal_asks=terminal_asks,
    )


def with_health_checks(app: App, plan: Plan) -> Plan:
    """Return the plan with its checks of the whole cluster, if its kind of run has any."""
    mode = run_kind(plan.kind).verification
    if mode is None:
        return plan
    return add_checks(app, plan, mode)


def verification_result(outcome: RunOutcome, *, only_ignored: bool = False) -> tuple[dict[str, Any], str]:
    """Return what a run has checked: its JSON fields, and the lines that follow its result.

    `only_ignored` keeps only the problems that did not stop the run.
    """
    if not outcome.run or run_kind(outcome.plan.kind).verification is None:
        return {}, ""
    return verification_report(outcome.run, only_ignored=only_ignored)


def run_plan_or_clean_up(
    app: App,
    plan: Plan,
    *,
    on_not_started: Callable[[], None],
    on_failure: Callable[[OrchestratorError], None],
    summary: str = "",
) -> RunOutcome:
    """Run the plan. Call `on_not_started` if the run did not start, and `on_failure` if it started and failed."""
    started = False
    try:
        outcome = run_plan(app, plan, summary=summary)
        started = bool(outcome.run)
    except OrchestratorError as err:
        started = bool(err.run)
        if started:
            on_failure(err)
        raise
    finally:
        if not started:
            on_not_started()
    return outcome


def undo_run(app: App, run: str, output: Output, *, abandon: bool = False) -> None:
    """Undo a run, show the result, and exit with its code."""
    outcome = app.undo(
        run,
        on_preview=lambda previews: _show_steps(app, previews),
        on_ready=lambda plan: _announce_plan(app, plan),
        abandon=abandon,
    )
    if open_run := outcome.kept_open:
        commands = [
            ("To continue", str(suggest.orchestrator("resume", open_run))),
            ("To give up", str(suggest.orchestrator("undo", open_run, "--abandon"))),
        ]
        lines = [f"Nothing was undone: the changes of run {open_run} cannot be reverted.", *aligned(commands)]
        finish(app, outcome, output, _OUTCOME_NOT_UNDONE, result_text="\n".join(lines))
        return
    undone_run = outcome.plan.undone_run
    if import_path := run_kind(runs.kind_of(undone_run)).undo_result:  # this kind of run words its own result
        describe_undo = load(import_path)
        json_outcome, text = describe_undo(app, outcome)
    else:
        json_outcome = _OUTCOME_UNDONE
        text = undo_result_text(outcome, result_suffix(app), abandoned_run=run if abandon else "")
    finish(app, outcome, output, json_outcome, result_text=text)


def _logs_json(app: App) -> bool:
    """Return whether stderr is reserved for JSON events."""
    return isinstance(app.sink, JsonLines)


def _hides_plan(app: App) -> bool:
    """Return whether `--quiet` hides the plan. The plan is always shown before a confirmation."""
    return app.settings.quiet and (app.settings.yes or not has_terminal())


def _show_steps(app: App, previews: tuple[Preview, ...], *, summarized: bool = False) -> None:
    """List the steps in a dry run, with -v, and for a short plan on several nodes that has no summary."""
    several_nodes = len({p.step.node for p in previews}) > 1
    steps_replace_summary = several_nodes and not summarized and len(previews) <= _MAX_STEPS
    wants_steps = app.settings.verbose or steps_replace_summary
    is_dry_run = app.settings.dry_run is not DryRun.NONE
    if is_dry_run or (wants_steps and not _hides_plan(app)):
        write_stderr(preview_output.text(previews))


def _announce_plan(app: App, plan: Plan, summary: str = "") -> None:
    """Say what is about to happen, and on which cluster."""
    if _hides_plan(app):
        return
    if summary:
        if stopped := runs.resumable(plan.kind, app.session.server):
            say(f"Run {stopped} has not finished. A new run leaves its cordons in place.")
            say("\n".join(aligned(next_commands(stopped))))
        say(summary.rstrip("\n"))
    elif (consequences := _undo_consequences(plan)) or app.needs_confirmation(plan):
        say("\n".join([describe_plan(plan, app.cluster_label), *consequences]))


def _undo_consequences(plan: Plan) -> list[str]:
    import_path = plan.undone_run and run_kind(runs.kind_of(plan.undone_run)).undo_consequences
    return list(load(import_path)(plan)) if import_path else []


def describe_plan(plan: Plan, cluster: str) -> str:
    """Return a line with the cluster, the plan's title, and the nodes unless the title already has them."""
    title = display_title(plan.title)
    if not _title_lists_nodes(title, plan.nodes()) and _lanes_are_nodes(plan):
        title += f" ({names(plan.nodes(), preview_output.NAMES)})"
    return f"Cluster {cluster}: {title}{run_kind(plan.kind).prompt_suffix}"


def _title_lists_nodes(title: str, nodes: Sequence[str]) -> bool:
    """Return whether a title such as `drain node-1, node-2` mentions all of these nodes."""
    words = set(title.replace(",", "").split())
    return words.issuperset(nodes)


def _lanes_are_nodes(plan: Plan) -> bool:
    """Return whether `plan.nodes()` are real nodes, which those of a playbook are not."""
    return all(step.params.ON_NODE for step in plan.steps())


def finish(
    app: App,
    outcome: RunOutcome,
    output: Output,
    json_outcome: str,
    *,
    json_fields: Mapping[str, Any] | None = None,
    result_text: str = "",
    footer: str = "",
    node_verb: str = "",
) -> None:
    """Show the result, and exit with its code. With `--dry-run=server`, first raise Refused if an eviction is denied.

    As JSON, the result has `json_outcome`, such as `drained`, and the additional `json_fields`.

    As text, it is `result_text` and then `footer`. Without a `result_text`, each node gets a line such as
    `node/node-1 drained`, and the duration follows. `node_verb` is that line's verb if it differs from the JSON.
    """
    if app.settings.dry_run is DryRun.SERVER:
        check_server_dry_run(app, outcome.previews)
    is_quiet = app.settings.quiet and output.for_people
    if is_quiet and not dry_run_found_work(outcome):
        _say_ignored_problems(outcome)
    else:
        main_text = result_text or default_result_text(outcome, node_verb or json_outcome, result_suffix(app))
        verification_fields, verification_text = verification_result(outcome)
        document = {**_document(app, outcome, json_outcome), **(json_fields or {}), **verification_fields}
        show(output, document, paragraphs([main_text, footer], [verification_text]))
        showed_default_text = output.for_people and not result_text
        if showed_default_text and not _logs_json(app):
            _say_duration(outcome)
    if outcome.exit_code:
        raise typer.Exit(outcome.exit_code)


def report_command(outcome: RunOutcome) -> suggest.Suggestion:
    """Return the command that shows the report of a run."""
    return suggest.orchestrator("runs show", outcome.run)


def undo_command(outcome: RunOutcome) -> suggest.Suggestion:
    """Return the command that undoes a run."""
    return suggest.orchestrator("undo", outcome.run)


def _say_ignored_problems(outcome: RunOutcome) -> None:
    """Report the problems that the health checks ignored."""
    _, ignored = verification_result(outcome, only_ignored=True)
    if ignored:
        write_stderr(f"{ignored}\n")


def _say_duration(outcome: RunOutcome) -> None:
    """Say how long a run took, unless it only had instant steps such as a cordon."""
    kinds = (action_type(step.action) for step in outcome.plan.steps())
    if outcome.run and not all(kind and kind.quick for kind in kinds):
        say(f"Finished in {elapsed(outcome.took_s)}. Report: {report_command(outcome)}")


def result_suffix(app: App) -> str:
    """Return the suffix that marks the result of a dry run."""
    return {DryRun.NONE: "", DryRun.CLIENT: " (dry run)", DryRun.SERVER: " (server dry run)"}[app.settings.dry_run]


def _document(app: App, outcome: RunOutcome, json_outcome: str) -> dict[str, Any]:
    return {
        "kind": "RunResult",
        "run": outcome.run or None,
        "command": outcome.plan.kind,
        "dryRun": app.settings.dry_run.value,
        "outcome": "needed" if dry_run_found_work(outcome) else json_outcome,
        "steps": [preview_output.step_body(p) for p in outcome.previews],
    }


def run_command_and_exit(args: Sequence[str]) -> NoReturn:
    """Run another orchestrator command in this process, and exit with its code."""
    raise typer.Exit(root_command()(args=args, standalone_mode=False) or 0)
