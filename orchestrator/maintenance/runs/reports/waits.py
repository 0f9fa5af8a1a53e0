"""What a step waited for, from its events: each cause once, with the time that it lasted. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from msgspec.structs import replace

from orchestrator.engine import event_log
from orchestrator.maintenance.runs.reports.schema import RunWait

#: Shorter waits are left out.
MIN_WAIT_S = 1.0
#: If one of these events lists no blockers, the step no longer waits for anything.
_EVENTS_THAT_END_WAITS = ("drain.progress", "step.finished", "step.failed")


def collect_waits(events: Iterable[Mapping[str, Any]], started: float) -> list[RunWait]:
    """Return the waits of a step. One ends when the step no longer reports it, and may begin again later.

    If the process died during a wait, the wait ends when it was last reported.
    """
    tracker = _WaitTracker()
    for event in events:
        name = event["event"]
        elapsed_s = datetime.fromisoformat(event["at"]).timestamp() - started
        blockers = event_log.parse_waits(name, event) if event_log.is_wait(name) else []
        if name == "step.started":  # the time in which the run was stopped is no wait
            tracker.restart(elapsed_s)
        elif blockers or name in _EVENTS_THAT_END_WAITS:
            tracker.update(blockers, elapsed_s)
    return [replace(wait, took_s=round(wait.took_s, 3)) for wait in tracker.waits.values() if wait.took_s >= MIN_WAIT_S]


class _WaitTracker:
    """Adds up a step's repeated messages about what blocks it."""

    def __init__(self) -> None:
        self.waits: dict[str, RunWait] = {}  # by subject
        self._ongoing: set[str] = set()
        self._updated_s = 0.0

    def restart(self, elapsed_s: float) -> None:
        self._ongoing = set()
        self._updated_s = elapsed_s

    def update(self, blockers: Iterable[Mapping[str, Any]], elapsed_s: float) -> None:
        """Count the time since the last update, and record all that blocks the step now."""
        by_subject = {blocker["subject"]: blocker for blocker in blockers}
        gap_s = elapsed_s - self._updated_s
        for subject in self._ongoing:
            self.waits[subject].took_s += gap_s
        for subject, blocker in by_subject.items():
            if subject not in self._ongoing:
                # It began after the last update, whatever it claims. Earlier releases dated it from the drain's start.
                self._begin(subject, blocker, elapsed_s, so_far_s=max(0.0, min(blocker["for_s"], gap_s)))
            self._describe(self.waits[subject], blocker)
        self._ongoing = set(by_subject)
        self._updated_s = elapsed_s

    def _begin(self, subject: str, blocker: Mapping[str, Any], elapsed_s: float, so_far_s: float) -> None:
        start_s = round(elapsed_s - so_far_s, 3)
        new = RunWait("", blocker["budget"], pods=[], count=0, start_s=start_s, took_s=0.0, kind=blocker["kind"])
        self.waits.setdefault(subject, new).took_s += so_far_s

    @staticmethod
    def _describe(wait: RunWait, blocker: Mapping[str, Any]) -> None:
        has_most_pods = blocker["count"] >= wait.count
        if has_most_pods:
            wait.pods = list(blocker["pods"])
            wait.count = blocker["count"]
        # The text of a move lists the workloads that are left, so the last one would be blamed for the whole wait.
        if has_most_pods or wait.kind != "move" or blocker.get("causes"):
            wait.why = blocker["why"]
