"""Wait for a condition before a step begins."""

from __future__ import annotations

from collections.abc import Callable

from orchestrator.engine.actions import StepContext

#: The pause between two checks grows from the first value to the second, so short waits end promptly.
FIRST_PAUSE_S = 0.25
PAUSE_S = 2.0
#: Between these limits, the pause is the time waited so far, divided by this.
_BACKOFF_DIVISOR = 20


def poll_until_resolved(
    run: StepContext, check: Callable[[], str], timeout_s: float, *, api_may_be_down: bool = False
) -> str:
    """Call `check`, which describes a problem, until it returns "". After `timeout_s`, return the remaining problem.

    With `api_may_be_down`, the wait continues while the run's lock cannot be renewed. `check` must then change nothing.
    """
    began = run.clock.now()
    end = began + timeout_s
    while (problem := check()) and run.clock.now() < end:
        if not api_may_be_down or run.is_stop_requested():
            run.raise_if_stopping()
        run.emit("gate.waiting", why=problem)
        waited_s = run.clock.now() - began
        run.clock.sleep(min(PAUSE_S, max(FIRST_PAUSE_S, waited_s / _BACKOFF_DIVISOR)))
    return problem
