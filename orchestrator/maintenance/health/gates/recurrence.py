"""Find problems of custom checks that a run no longer excuses as pre-existing."""

from __future__ import annotations

from orchestrator.engine.plan import History
from orchestrator.formats.decoding import convert
from orchestrator.maintenance.health.custom.model import OldProblems


def recurring_problems(old_problems: OldProblems, history: History) -> list[str]:
    """Return the pre-existing problems that cleared during the run, and have come back."""
    if not old_problems.remaining:
        return []
    once_resolved = _resolved_at_earlier_gates(history)
    return [text for key, text in old_problems.remaining.items() if key in once_resolved]


def _resolved_at_earlier_gates(history: History) -> set[str]:
    """Return the keys of the pre-existing problems that were gone at some point of the run."""
    stored = (facts["old_problems"] for facts in history.values() if "old_problems" in facts)
    return {key for old_problems in stored for key in convert(old_problems, OldProblems).resolved}
