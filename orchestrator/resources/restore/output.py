"""The result of a restore, as a document and as text."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from orchestrator.resources.restore.records import Result
from orchestrator.resources.restore.schema import RestoredObject

#: Outcome -> its line. Existing objects and the reasons for skipping are reported before the run.
_TEXTS = {
    "created": "created", "updated": "updated", "recreated": "recreated", "owned": "owner references set",
    "left out": "skipped",
}  # fmt: skip


def text(results: Sequence[Result]) -> str:
    """Format the numbers, and every failure."""
    counts = Counter(result.outcome for result in results)
    lines = [f"  {what}: {counts[outcome]}" for outcome, what in _TEXTS.items() if counts[outcome]]
    lines += [f"  FAILED  {result.title}: {result.why}" for result in results if result.outcome == "failed"]
    return "\n".join(lines)


def documents(results: Sequence[Result]) -> list[RestoredObject]:
    """Build the list of all objects for `-o json`."""
    return [RestoredObject(name=result.title, outcome=result.outcome, why=result.why) for result in results]
