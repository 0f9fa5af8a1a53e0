"""Report what the undo of a playbook has reverted, and which nodes still need an undo."""

from __future__ import annotations

from contextlib import suppress

from orchestrator.cluster.connection import DryRun
from orchestrator.engine import runs
from orchestrator.engine.plan import Done
from orchestrator.errors import ApiError
from orchestrator.maintenance.automation.playbooks.plan import task_name
from orchestrator.messages import suggest
from orchestrator.operations import App, RunOutcome

#: The fixed JSON outcome of undoing a playbook. Only the text lists the nodes that are still cordoned.
_UNDO_OUTCOME = "as it was found"


def undo_result(app: App, outcome: RunOutcome) -> tuple[str, str]:
    """Return the JSON outcome and the text that `orchestrator undo` shows for a playbook; see feature.py."""
    if not outcome.previews:
        return _UNDO_OUTCOME, ""
    verb = "was" if app.settings.dry_run is DryRun.NONE else "would be"
    if all(isinstance(preview.decision, Done) for preview in outcome.previews):
        summary = f"Nothing {verb} undone"
    else:
        undo_step = outcome.previews[0].step  # the only one: just the command that started last is undone
        summary = f"{task_name(undo_step)} {verb} undone; installed packages stay"
    cordoned = cordoned_by_commands(app, outcome.plan.undone_run)
    if cordoned:
        return _UNDO_OUTCOME, "\n  ".join([f"{summary}. Still cordoned:", *cordoned])
    return _UNDO_OUTCOME, f"{summary}. Finished steps are not reverted."


def cordoned_by_commands(app: App, playbook_run: str) -> list[str]:
    """List the nodes that a playbook's commands left cordoned, each with the command that uncordons it."""
    step_runs = {run.id: run for run in runs.listing() if run.playbook == playbook_run}
    cordoned = []
    with suppress(ApiError):
        for node in app.reader.nodes():
            step_run = step_runs.get(node.cordon.run) if node.cordon and node.unschedulable else None
            if step_run:
                # Undoing the playbook covers its unfinished step. A finished step needs its own undo.
                undo = suggest.orchestrator("undo", playbook_run if step_run.open else step_run.id)
                cordoned.append(f"{node.name}: {undo}")
    return cordoned
