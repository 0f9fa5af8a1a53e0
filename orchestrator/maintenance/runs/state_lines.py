"""Where a stopped run has left the cluster, according to its journal."""

from __future__ import annotations

from orchestrator.engine import journal, runs
from orchestrator.errors import OrchestratorError
from orchestrator.maintenance.runs.undo import cordoned_nodes
from orchestrator.messages.text import names


def describe_state(run_id: str, *, cordon_label: str = "Cordoned") -> list[tuple[str, str]]:
    """Return a label and a text for what the run has left cordoned, and for what it has not done."""
    try:
        contents = journal.read(runs.directory(run_id))
    except OrchestratorError:  # a damaged journal must not hide the error that is being reported
        return []
    steps = list(contents.plan.steps())
    left = [step for step in steps if step.id not in contents.done]
    rows = []
    if (cordoned := cordoned_nodes(contents)) is not None:
        rows.append((cordon_label, names(cordoned) or "no node"))
    if left:
        nodes = list(dict.fromkeys(step.node for step in left))
        rows.append(("Left to do", f"{len(left)} of {len(steps)} steps ({names(nodes, 3)})"))
    return rows
