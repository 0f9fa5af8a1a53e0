"""Show a plan before it runs."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby
from typing import Any

from orchestrator.engine.plan import Blocked, Decision, Done, Needed
from orchestrator.engine.runner import IF_NEEDED, Preview
from orchestrator.kube.protocols import BudgetExhausted, Denied, Evicted, EvictionAnswer, Gone, TryLater
from orchestrator.messages.text import names
from orchestrator.output.console import step_label

#: How many names a line lists.
NAMES = 10


def text(previews: Iterable[Preview]) -> str:
    """Return the plan as text: a line for each step, in order. Steps of a node that may not be needed share a line."""
    lines = []
    groups = groupby(previews, key=lambda preview: (preview.step.node, _is_conditional(preview)))
    for (node, is_conditional), group in groups:
        if is_conditional:
            lines.append(f"  {node}: if needed: {' → '.join(map(_label, group))}")
        else:
            lines += [f"  {node}: {_label(preview)}: {_describe(preview.decision)}" for preview in group]
    return "\n".join(["Steps:", *lines]) + "\n"


def _label(preview: Preview) -> str:
    return step_label(preview.step.action, preview.step.id)


def _is_conditional(preview: Preview) -> bool:
    """Return whether an earlier step will decide if this one runs, as the check for a pending reboot does."""
    return preview.decision == Needed(IF_NEEDED)


def _describe(decision: Decision) -> str:
    match decision:
        case Done(why):
            return f"nothing to do ({why})"
        case Needed(why):
            return why
        case Blocked(why):
            return f"blocked: {why.splitlines()[0]}"  # the rest follows in the error


def step_body(preview: Preview) -> dict[str, Any]:
    """Return a step as JSON values."""
    decision = preview.decision
    return {
        "id": preview.step.id,
        "action": preview.step.action,
        "node": preview.step.node,
        "decision": type(decision).__name__.lower(),
        "why": decision.why,
    }


def answer_text(answer: EvictionAnswer) -> str:
    """Describe the answer that the API server would give to an eviction."""
    match answer:
        case Evicted():
            return "would be evicted"
        case Gone():
            return "already gone"
        case BudgetExhausted(message=message):
            return f"would have to wait: {message}"
        case TryLater(why=why):
            return f"would be retried: {why}"
        case Denied(why=why):
            return f"would be refused: {why}"


def answers_text(answers: Iterable[tuple[str, EvictionAnswer]]) -> str:
    """Return each pod's result of `--dry-run=server` as text. Pods with the same answer share a line."""
    groups: dict[str, list[str]] = {}
    for key, answer in answers:
        groups.setdefault(answer_text(answer), []).append(key)
    lines = [f"  {text}: {names(keys, NAMES)}" for text, keys in groups.items()]
    return "\n".join(["Server dry run:", *lines]) + "\n"
