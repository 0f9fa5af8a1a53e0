"""Wait until nothing in the cluster needs attention."""

from __future__ import annotations

from collections.abc import Callable

from orchestrator.commands.status import attention
from orchestrator.commands.status.overview import StatusReport
from orchestrator.engine.clock import Clock
from orchestrator.engine.events import Event, Sink
from orchestrator.errors import OrchestratorError

#: The time between two checks.
PAUSE_S = 5.0


def wait_until_clear(read: Callable[[], StatusReport], clock: Clock, sink: Sink, timeout_s: float) -> StatusReport:
    """Call `read` until nothing needs attention, or `timeout_s` has passed. Return the last reading.

    An unreachable API server is waited for as well. An event is emitted whenever the reason for waiting changes.
    Permanent errors are raised immediately, and temporary ones after the timeout.
    """
    deadline = clock.now() + timeout_s
    previous_reason = ""
    while True:
        try:
            status = read()
        except OrchestratorError as err:
            if not err.retryable or clock.now() >= deadline:
                raise
            reason = str(err)
        else:
            reason = attention.summary(status.overview)
            if not reason or clock.now() >= deadline:
                return status
        if reason != previous_reason:
            sink.emit(Event("status.waiting", {"why": reason}))
            previous_reason = reason
        clock.sleep(min(PAUSE_S, max(0.0, deadline - clock.now())))
