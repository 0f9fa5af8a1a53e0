"""Close an unfinished upgrade once all of its nodes are rolled back. A resume would skip the reverted steps."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from orchestrator.commands.upgrade.result import NEEDS_UNDO, UPGRADING
from orchestrator.engine import journal, runs
from orchestrator.engine.journal import Contents, Journal
from orchestrator.engine.plan import StepFacts
from orchestrator.errors import Locked
from orchestrator.maintenance.undo import has_cordoned_nodes


def close_rolled_back(rollback: Journal, server: str, wall: Callable[[], float]) -> None:
    """Mark the upgrades as undone that this rollback has reverted, alone or together with earlier ones."""
    for upgrade in runs.journals_of("upgrade", server):
        if upgrade.state == "finished":  # a rollback does not reach past it
            return
        if upgrade.ended or not _is_rolled_back(upgrade, rollback, server):
            continue
        # If another process is undoing the upgrade, that one closes it.
        with suppress(Locked), runs.open_journal(upgrade.run, wall) as upgrade_journal:
            if has_cordoned_nodes(upgrade.run):
                rollback.note(NEEDS_UNDO + upgrade.run, StepFacts())
            upgrade_journal.mark("released")


def _is_rolled_back(upgrade: Contents, rollback: Journal, server: str) -> bool:
    stopped_at = journal.records(runs.directory(upgrade.run))[-1]["at"]
    rolled_back = set(rollback.plan.nodes())
    for earlier in runs.journals_of(rollback.plan.kind, server):
        if earlier.state == "finished" and earlier.started >= stopped_at:
            rolled_back.update(earlier.plan.nodes())
    begun = [step for step in upgrade.plan.steps() if step.id in upgrade.history]
    upgraded = {step.node for step in begun if step.action in UPGRADING}
    return upgraded <= rolled_back and any(step.node in rolled_back for step in begun)
