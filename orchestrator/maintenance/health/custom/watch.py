"""Follow health checks while a step waits for them."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from orchestrator.cluster.protocols import CheckSource
from orchestrator.engine.clock import Clock
from orchestrator.maintenance.health.custom.ask import run_checks
from orchestrator.maintenance.health.custom.model import CheckResult, HealthCheck, OldProblems, old_problems
from orchestrator.messages.text import elapsed, names

#: A check that does not pass is run again after this long, at the earliest.
PAUSE_S = 2.0


@dataclass(slots=True)
class _WaitState:
    """What one step has seen so far."""

    checked_at: float = -math.inf
    problems: list[str] = field(default_factory=list)  # of the latest round
    preexisting: OldProblems = field(default_factory=OldProblems)  # what has become of the problems from before the run
    #: Check name -> object -> the timestamp that its status had when the wait began.
    first_status_times: dict[str, Mapping[str, str]] = field(default_factory=dict)
    passing_since: dict[str, float] = field(default_factory=dict)  # by check name

    def record(self, results: Sequence[CheckResult], now: float, *, disrupted: bool) -> None:
        """Record one round of results. `disrupted` means that a node has just been down."""
        self.checked_at = now
        self.preexisting = old_problems(results)
        self.problems = []
        for result in results:
            problem = self._track_recovery(result, now) if disrupted else (result.failure or result.why_undecided)
            if problem:
                self.problems.append(f"{result.check.name}: {problem}")

    def _track_recovery(self, result: CheckResult, now: float) -> str:
        """Record a result, and return why the check does not pass yet."""
        name = result.check.name
        if not result.error:
            self.first_status_times.setdefault(name, result.status_times)
        problem = result.failure or result.why_undecided or self._why_outdated(result)
        if problem:
            self.passing_since.pop(name, None)
            return problem
        self.passing_since.setdefault(name, now)
        required_s = result.check.stable_for_s
        if required_s and now - self.passing_since[name] < required_s:
            return f"passing, but not yet for {elapsed(required_s)}"
        return ""

    def _why_outdated(self, result: CheckResult) -> str:
        """List the objects with no new status since the wait began: theirs may be from before the node went down."""
        first = self.first_status_times[result.check.name]
        unchanged = [key for key, status_time in result.status_times.items() if first.get(key) == status_time]
        return f"waiting for a new status of {names(unchanged)}" if unchanged else ""


class CheckWatch:
    """Decides whether checks pass. A resumed run starts over, so it never trusts an older result."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._waits: dict[str, _WaitState] = {}  # by step ID; each step runs in one thread

    def poll(self, source: CheckSource, step: str, checks: Sequence[HealthCheck], *, disrupted: bool) -> list[str]:
        """Run the checks, unless they have just failed, and return why they do not pass.

        After a node was `disrupted`, a good result may simply be out of date. Then a check only passes once its
        objects have a newer status than at the start of the wait, and it has passed for `stable_for_s`.
        """
        wait = self._waits.setdefault(step, _WaitState())
        has_just_failed = bool(wait.problems) and self._clock.now() - wait.checked_at < PAUSE_S
        if not has_just_failed:
            results = run_checks(source, checks)
            wait.record(results, self._clock.now(), disrupted=disrupted)
        return wait.problems

    def old_problems(self, step: str) -> OldProblems:
        """Return what the step last saw of the problems from before the run."""
        return self._waits[step].preexisting if step in self._waits else OldProblems()
