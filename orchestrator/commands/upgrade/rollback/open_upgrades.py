"""Close an unfinished upgrade once one of its nodes is rolled back. A resume would skip the reverted steps."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from orchestrator.commands.upgrade.result import NEEDS_UNDO
from orchestrator.engine import runs
from orchestrator.engine.journal import Contents, Journal
from orchestrator.engine.plan import StepFacts
from orchestrator.errors import Locked
from orchestrator.maintenance.runs.stored.earlier_runs import takes_over_cordons
from orchestrator.maintenance.runs.undo import has_cordoned_nodes


def close_rolled_back(rollback: Journal, server: str, wall: Callable[[], float]) -> None:
    """Mark the upgrades as undone that this rollback has reverted, even if only in part."""
    for upgrade in runs.journals_of("upgrade", server):
        if upgrade.state == "finished":  # a rollback does not reach past it
            return
        if upgrade.ended or _begun_nodes(upgrade).isdisjoint(rollback.plan.nodes()):
            continue
        # If another process is undoing the upgrade, that one closes it.
        with suppress(Locked), runs.open_journal(upgrade.run, wall) as upgrade_journal:
            if has_cordoned_nodes(upgrade.run) and not takes_over_cordons(rollback.plan):
                rollback.note(NEEDS_UNDO + upgrade.run, StepFacts())
            upgrade_journal.mark("released")


def _begun_nodes(upgrade: Contents) -> set[str]:
    return {step.node for step in upgrade.plan.steps() if step.node and step.id in upgrade.history}
