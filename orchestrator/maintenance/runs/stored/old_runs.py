"""Describe a run that was left so long ago that its confirmation no longer counts."""

from __future__ import annotations

from collections.abc import Mapping

from orchestrator.engine.actions import Action
from orchestrator.engine.journal import Contents
from orchestrator.engine.plan import Plan, display_title
from orchestrator.messages.text import names
from orchestrator.output.text import short_duration

#: The most nodes whose remaining steps are listed.
_MAX_NODES = 8


def data_losses(plan: Plan, done: frozenset[str] = frozenset()) -> list[str]:
    """Return what the remaining steps of a plan discard."""
    losses = (step.params.data_loss() for step in plan.steps() if step.id not in done)
    return list(dict.fromkeys(filter(None, losses)))


def describe_remaining_work(run: Contents, plan: Plan, actions: Mapping[str, Action], now: float) -> str:
    """Return when the run was left, its remaining steps on each node, and what they discard."""
    labels_by_node: dict[str, dict[str, None]] = {}
    for step in plan.steps():
        if step.id not in run.done and not step.params.ONLY_VERIFIES:
            labels_by_node.setdefault(step.node, {})[actions[step.action].label] = None
    nodes_by_work: dict[str, list[str]] = {}
    for node, labels in labels_by_node.items():
        nodes_by_work.setdefault(", ".join(labels), []).append(node)

    age = short_duration(abs(now - run.active_at))
    lines = [f"Run {run.run} ({display_title(plan.title)}) was left {age} ago. Remaining steps:"]
    work = [f"  {names(nodes)}: {labels}" for labels, nodes in nodes_by_work.items()] or ["  the final health checks"]
    lines += work[:_MAX_NODES]
    if more := len(work[_MAX_NODES:]):
        lines.append(f"  and {more} more")
    lines += [f"Data loss: {loss}" for loss in data_losses(plan, run.done)]
    return "\n".join(lines)
