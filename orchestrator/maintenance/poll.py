"""Wait for a condition before a step begins."""

from __future__ import annotations

from collections.abc import Callable

from orchestrator.engine.actions import StepContext

#: The pause between two checks grows from the first value to the second, so short waits end promptly.
FIRST_PAUSE_S, PAUSE_S = 0.25, 2.0


def poll_until_clear(run: StepContext, check: Callable[[], str], timeout_s: float) -> str:
    """Call `check` until it returns "" or `timeout_s` has passed. Return its last answer."""
    began = run.clock.now()
    end = began + timeout_s
    while (problem := check()) and run.clock.now() < end:
        run.waiting()
        run.emit("gate.waiting", why=problem)
        run.clock.sleep(min(PAUSE_S, max(FIRST_PAUSE_S, (run.clock.now() - began) / 20)))
    return problem
