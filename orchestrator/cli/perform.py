"""What all commands that make changes share: show the plan, run it, and show the result."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import typer

from orchestrator import suggest
from orchestrator.cli.context import has_terminal
from orchestrator.cli.hook_summary import show_hooks
from orchestrator.cli.options import Output
from orchestrator.cli.output import say, show, write_stderr
from orchestrator.cluster.connection import DryRun
from orchestrator.engine import journal, runs
from orchestrator.engine.actions import action_type
from orchestrator.engine.json_lines import JsonLines
from orchestrator.engine.plan import Done, Plan, display_title
from orchestrator.engine.runner import Preview
from orchestrator.errors import OrchestratorError, Refused
from orchestrator.features import load, run_kind
from orchestrator.kube.protocols import Denied, EvictionAnswer
from orchestrator.maintenance.undo import aligned, next_commands
from orchestrator.operations import App, RunOutcome
from orchestrator.output import previews as preview_output
from orchestrator.output.text import count
from orchestrator.text import elapsed, names

#: Results that read well after "would be", such as `drained` and `rebuilt`, but not `partly restored`.
_PARTICIPLE = re.compile(r"\w+(ed|built)\b")
#: A longer list of steps needs -v, so that the confirmation fits on one screen.
_MAX_STEPS = 12
_DRAIN = "node.drain"
_RESTORE_SCHEDULING = "node.restore_scheduling"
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


def run_plan(app: App, plan: Plan, *, summary: str = "", metadata: Mapping[str, Any] | None = None) -> RunOutcome:
    """Show the plan, ask for confirmation if it needs one, and run it.

    `summary` is shown right before the question, instead of the steps. A dry run lists the steps, and -v shows both.
    `metadata` is stored with the run.
    """

    def show_preview(previews: tuple[Preview, ...]) -> None:
        _show_steps(app, previews, summarized=bool(summary))
        if not _hides_plan(app) and not _logs_json(app):
            show_hooks(plan)

    return app.perform(
        with_health_checks(app, plan),
        on_preview=show_preview,
        on_ready=lambda: _announce_plan(app, plan, summary),
        metadata=metadata,
    )


def with_health_checks(app: App, plan: Plan) -> Plan:
    """Return the plan with its checks of the whole cluster, if its kind of run has any."""
    mode = run_kind(plan.kind).verification
    if mode is None:
        return plan
    from orchestrator.cli.verification import add_checks  # noqa: PLC0415  slow to import, and a drain has none

    return add_checks(app, plan, mode)


def verification_result(outcome: RunOutcome, *, only_ignored: bool = False) -> tuple[dict[str, Any], str]:
    """Return what a run has checked: its JSON fields, and the lines that follow its result.

    `only_ignored` keeps only the problems that did not stop the run.
    """
    if not outcome.run or run_kind(outcome.plan.kind).verification is None:
        return {}, ""
    from orchestrator.cli.verification import verification_report  # noqa: PLC0415  slow to import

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
        text = _undo_result_text(app, outcome)
    finish(app, outcome, output, json_outcome, result_text=text)


def _undo_result_text(app: App, outcome: RunOutcome) -> str:
    """Return what an undo did to each node's cordon, and a last line if it did more than that."""
    plan = outcome.plan
    dry_run_suffix = result_suffix(app)
    undone_run = plan.undone_run  # the steps store it, so it is "" for an empty plan
    if not undone_run:
        return f"{display_title(plan.title)}: nothing to do{dry_run_suffix}"
    original = journal.read(runs.directory(undone_run))
    lines = _cordon_lines(app, outcome.previews, original)
    only_restores_scheduling = all(preview.step.action == _RESTORE_SCHEDULING for preview in outcome.previews)
    if lines and only_restores_scheduling:
        return "\n".join(lines)
    run = f"run {original.run} ({display_title(original.plan.title)})"
    if _dry_run_found_work(outcome):
        lines.append(f"Would undo {run}{dry_run_suffix}")
    elif outcome.run:
        lines.append(f"Undid {run} in {elapsed(outcome.took_s)}.")
    else:
        lines.append(f"Nothing is left to undo for {run}{dry_run_suffix}.")
    return "\n".join(lines)


def _cordon_lines(app: App, previews: Sequence[Preview], original: journal.Contents) -> list[str]:
    """Return a line for each node: that the undo uncordons it, or why it does not."""
    drained = {step.node for step in original.plan.steps() if step.action == _DRAIN and step.id in original.history}
    lines = []
    for preview in previews:
        if preview.step.action != _RESTORE_SCHEDULING:
            continue
        node = preview.step.node
        if isinstance(preview.decision, Done):
            lines.append(f"node/{node}: {preview.decision.why}{result_suffix(app)}")
        else:
            change = "uncordoned; evicted pods are not moved back" if node in drained else "uncordoned"
            lines.append(f"node/{node} {_describe_change(app, change)}")
    return lines


def _dry_run_found_work(outcome: RunOutcome) -> bool:
    return outcome.exit_code != 0  # failures are raised, so nothing else sets an exit code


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
    elif app.needs_confirmation(plan):
        say(describe_plan(plan, app.cluster_label))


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
        _check_server_dry_run(app, outcome.previews)
    is_quiet = app.settings.quiet and output.for_people
    if is_quiet and not _dry_run_found_work(outcome):
        _say_ignored_problems(outcome)
    else:
        main_text = result_text or _default_result_text(app, outcome, verb=node_verb or json_outcome)
        verification_fields, verification_text = verification_result(outcome)
        document = {**_document(app, outcome, json_outcome), **(json_fields or {}), **verification_fields}
        show(output, document, "\n".join(filter(None, (main_text, footer, verification_text))))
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


def _check_server_dry_run(app: App, previews: tuple[Preview, ...]) -> None:
    """Let the API server check the changes, and show its answers. Raise Refused if it denies an eviction."""
    if answers := app.server_dry_run(previews):
        write_stderr(preview_output.answers_text(answers))
        _refuse_denied(answers)


def _refuse_denied(answers: Sequence[tuple[str, EvictionAnswer]]) -> None:
    """Raise Refused if the API server would never evict some of the pods."""
    denied = [(key, answer) for key, answer in answers if isinstance(answer, Denied)]
    if denied:
        lines = [f"  {key}: {answer.why}" for key, answer in denied]
        raise Refused(
            "\n".join([f"the API server would refuse to evict {count(len(denied), 'pod')}", *lines]),
            remedy="\n".join(dict.fromkeys(answer.remedy for _, answer in denied)),
        )


def result_suffix(app: App) -> str:
    """Return the suffix that marks the result of a dry run."""
    return {DryRun.NONE: "", DryRun.CLIENT: " (dry run)", DryRun.SERVER: " (server dry run)"}[app.settings.dry_run]


def _default_result_text(app: App, outcome: RunOutcome, verb: str) -> str:
    """Return a line for each node, or one for the plan if its steps are not on nodes."""
    previews = outcome.previews
    title = display_title(outcome.plan.title)
    if previews and not any(p.step.params.ON_NODE for p in previews):
        if _all_done(previews):
            return f"{title}: nothing to do{result_suffix(app)}"
        return f"{title}: {_describe_change(app, verb)}"
    lines = [_node_result(app, node, previews, verb) for node in outcome.plan.nodes()]
    return "\n".join(lines) or f"{title}: nothing to do"


def _node_result(app: App, node: str, previews: Sequence[Preview], default_verb: str) -> str:
    """Return a line such as `node/node-1 drained`."""
    changes = [p for p in previews if p.step.node == node and not p.step.params.ONLY_VERIFIES]
    if skip_reason := _skip_reason(changes):
        return f"node/{node}: {skip_reason}{result_suffix(app)}"
    step_verbs = [p.step.params.RESULT_VERB for p in changes if p.step.params.RESULT_VERB]  # such as `added`
    verb = step_verbs[-1] if step_verbs else default_verb
    if _all_done(changes):
        return f"node/{node} already {verb}{result_suffix(app)}"
    return f"node/{node} {_describe_change(app, verb)}"


def _skip_reason(changes: Sequence[Preview]) -> str:
    """Return why a step had nothing to do, if it wants that shown instead of a text like `already drained`; else ""."""
    for change in changes:
        if change.step.params.SHOWS_DONE_REASON and isinstance(change.decision, Done):
            return change.decision.why
    return ""


def _all_done(previews: Sequence[Preview]) -> bool:
    return all(isinstance(preview.decision, Done) for preview in previews)


def _describe_change(app: App, change: str) -> str:
    """Return a change such as `drained`; in a dry run, `would be drained (dry run)`."""
    if app.settings.dry_run is not DryRun.NONE and _PARTICIPLE.match(change):
        change = f"would be {change}"
    return f"{change}{result_suffix(app)}"


def _document(app: App, outcome: RunOutcome, json_outcome: str) -> dict[str, Any]:
    return {
        "kind": "RunResult",
        "run": outcome.run or None,
        "command": outcome.plan.kind,
        "dryRun": app.settings.dry_run.value,
        "outcome": "needed" if _dry_run_found_work(outcome) else json_outcome,
        "steps": [preview_output.step_body(p) for p in outcome.previews],
    }
