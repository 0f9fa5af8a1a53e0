"""Follow health checks while a step waits for them."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from orchestrator.cluster.protocols import CheckSource
from orchestrator.engine.clock import Clock
from orchestrator.maintenance.custom_checks.ask import ask_all
from orchestrator.maintenance.custom_checks.model import CheckResult, HealthCheck, OldProblems, old_problems
from orchestrator.text import elapsed, names

#: A check that does not pass is run again after this long, at the earliest.
PAUSE_S = 2.0


@dataclass(slots=True)
class _WaitState:
    """What one step has seen so far, by the name of the check."""

    checked_at: float = -math.inf
    problems: list[str] = field(default_factory=list)
    old: OldProblems = field(default_factory=OldProblems)  # those from before the run
    first_versions: dict[str, Mapping[str, str]] = field(default_factory=dict)  # object -> its first status time
    passing_since: dict[str, float] = field(default_factory=dict)


class CheckWatch:
    """Decides whether checks pass. A resumed run starts over, so it never trusts an older result."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._waits: dict[str, _WaitState] = {}  # by step ID; each step runs in one thread

    def problems(self, source: CheckSource, step: str, checks: Sequence[HealthCheck], *, disrupted: bool) -> list[str]:
        """Return why the checks do not pass.

        After a node was `disrupted`, a good result may simply be out of date. Then a check only passes once its
        objects have a newer status than at the start of the wait, and it has passed for `stable_for_s`.
        """
        wait = self._waits.setdefault(step, _WaitState())
        has_just_failed = bool(wait.problems) and self._clock.now() - wait.checked_at < PAUSE_S
        if not has_just_failed:
            results = ask_all(source, checks)
            wait.checked_at = self._clock.now()
            wait.old = old_problems(results)
            wait.problems = []
            for result in results:
                if problem := self._problem(wait, result, disrupted=disrupted):
                    wait.problems.append(f"{result.check.name}: {problem}")
        return wait.problems

    def old_problems(self, step: str) -> OldProblems:
        """Return what the step last saw of the problems from before the run."""
        return self._waits[step].old if step in self._waits else OldProblems()

    def _problem(self, wait: _WaitState, result: CheckResult, *, disrupted: bool) -> str:
        check = result.check
        outdated = []
        if disrupted and not result.error:
            first = wait.first_versions.setdefault(check.name, result.versions)
            outdated = [key for key, version in result.versions.items() if first.get(key) == version]
        problem = result.failure or result.undecided
        if outdated and not problem:
            problem = f"waiting for a new status of {names(outdated)}"
        if problem:
            wait.passing_since.pop(check.name, None)
            return problem
        passing_s = wait.checked_at - wait.passing_since.setdefault(check.name, wait.checked_at)
        if disrupted and check.stable_for_s and passing_s < check.stable_for_s:
            return f"passing, but not yet for {elapsed(check.stable_for_s)}"
        return ""
