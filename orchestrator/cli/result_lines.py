"""The lines that report what a run or an undo did, such as `node/node-1 drained`.

`dry_run_suffix` is a text such as " (dry run)", and is empty for a real run.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, NamedTuple

from orchestrator.engine import journal, runs
from orchestrator.engine.plan import Done, display_title
from orchestrator.engine.runner import Preview
from orchestrator.maintenance.drain.cordon_steps import UndoCordon
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.messages.text import elapsed
from orchestrator.operations import RunOutcome

#: Results that read well after "would be", such as `drained` and `rebuilt`, but not `partly restored`.
_PARTICIPLE = re.compile(r"\w+(ed|built)\b")


class ResultDetails(NamedTuple):
    """What a kind of run adds to its result. `resume` gets it from the hook `RunKind.result`."""

    json_fields: dict[str, Any]
    text: str
    exit_code: int = 0


def dry_run_found_work(outcome: RunOutcome) -> bool:
    """Return whether this was a dry run of a plan that would change something."""
    return outcome.exit_code != 0  # failures are raised, so nothing else sets an exit code


def default_result_text(outcome: RunOutcome, verb: str, dry_run_suffix: str) -> str:
    """Return a line for each node, or one for the plan if its steps are not on nodes."""
    previews = outcome.previews
    title = display_title(outcome.plan.title)
    if previews and not any(p.step.params.ON_NODE for p in previews):
        if _all_done(previews):
            return f"{title}: nothing to do{dry_run_suffix}"
        return f"{title}: {_describe_change(verb, dry_run_suffix)}"
    lines = [_node_result(node, previews, verb, dry_run_suffix) for node in outcome.plan.nodes()]
    return "\n".join(lines) or f"{title}: nothing to do"


def _node_result(node: str, previews: Sequence[Preview], default_verb: str, dry_run_suffix: str) -> str:
    """Return a line such as `node/node-1 drained`."""
    changes = [p for p in previews if p.step.node == node and not p.step.params.ONLY_VERIFIES]
    if skip_reason := _skip_reason(changes):
        return f"node/{node}: {skip_reason}{dry_run_suffix}"
    step_verbs = [p.step.params.RESULT_VERB for p in changes if p.step.params.RESULT_VERB]  # such as `added`
    verb = step_verbs[-1] if step_verbs else default_verb
    if _all_done(changes):
        return f"node/{node} already {verb}{dry_run_suffix}"
    return f"node/{node} {_describe_change(verb, dry_run_suffix)}"


def _skip_reason(changes: Sequence[Preview]) -> str:
    """Return why a step had nothing to do, if it wants that shown instead of a text like `already drained`; else ""."""
    for change in changes:
        if change.step.params.SHOWS_DONE_REASON and isinstance(change.decision, Done):
            return change.decision.why
    return ""


def _all_done(previews: Sequence[Preview]) -> bool:
    return all(isinstance(preview.decision, Done) for preview in previews)


def _describe_change(change: str, dry_run_suffix: str) -> str:
    """Return a change such as `drained`; in a dry run, `would be drained (dry run)`."""
    if dry_run_suffix and _PARTICIPLE.match(change):
        change = f"would be {change}"
    return f"{change}{dry_run_suffix}"


def undo_result_text(outcome: RunOutcome, dry_run_suffix: str, *, abandoned_run: str = "") -> str:
    """Return what an undo did to each node's cordon, and a last line if it did more than that."""
    if abandoned_run and not outcome.run and not dry_run_suffix:
        return f"Run {abandoned_run} is closed, and cannot be resumed. Nothing was undone."
    plan = outcome.plan
    undone_run = plan.undone_run  # the steps store it, so it is "" for an empty plan
    if not undone_run:
        return f"{display_title(plan.title)}: nothing to do{dry_run_suffix}"
    original = journal.read(runs.directory(undone_run))
    lines = _cordon_lines(outcome.previews, original, dry_run_suffix)
    only_restores_scheduling = all(preview.step.action == UndoCordon.name for preview in outcome.previews)
    if lines and only_restores_scheduling:
        return "\n".join(lines)
    run = f"run {original.run} ({display_title(original.plan.title)})"
    if dry_run_found_work(outcome):
        lines.append(f"Would undo {run}{dry_run_suffix}")
    elif outcome.run and original.superseded:
        lines.append(f"Cleaned up after {run}. It is closed; any other changes that it made stay.")
    elif outcome.run:
        lines.append(f"Undid {run} in {elapsed(outcome.took_s)}.")
    else:
        lines.append(f"Nothing is left to undo for {run}{dry_run_suffix}.")
    return "\n".join(lines)


def _cordon_lines(previews: Sequence[Preview], original: journal.Contents, dry_run_suffix: str) -> list[str]:
    """Return a line for each node: that the undo uncordons it, or why it does not."""
    drained = {
        step.node for step in original.plan.steps() if step.action == DrainParams.ACTION and step.id in original.history
    }
    lines = []
    for preview in previews:
        if preview.step.action != UndoCordon.name:
            continue
        node = preview.step.node
        if isinstance(preview.decision, Done):
            lines.append(f"node/{node}: {preview.decision.why}{dry_run_suffix}")
        else:
            change = "uncordoned; evicted pods are not moved back" if node in drained else "uncordoned"
            lines.append(f"node/{node} {_describe_change(change, dry_run_suffix)}")
    return lines
