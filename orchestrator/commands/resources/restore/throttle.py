"""Send a few objects at once, or one at a time to an API server that cannot keep up."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from http import HTTPStatus

from orchestrator.commands.resources.restore.records import Entry
from orchestrator.engine import parallel
from orchestrator.engine.parallel import Outcome
from orchestrator.errors import ApiError, OrchestratorError

#: Objects that are sent at once.
AT_ONCE = 4


class Throttle:
    """Sends objects in parallel until the first timeout. A busy API server can time out on large CRDs."""

    def __init__(self) -> None:
        self._overloaded = False

    def attempt_all[T](self, entries: Sequence[Entry], send: Callable[[Entry], T]) -> Iterator[Outcome[Entry, T]]:
        """Yield the outcomes in order. An object that timed out among others is sent again on its own."""
        first_attempts = parallel.run_all(
            range(len(entries)), lambda index: self._send_unless_overloaded(entries[index], send), at_once=AT_ONCE
        )
        for index, entry in enumerate(entries):
            outcome = first_attempts[index]  # None if it was not sent
            if outcome is None or _is_timeout(outcome.error):
                yield self._send_one(entry, send)
            else:
                yield outcome

    def _send_unless_overloaded[T](self, entry: Entry, send: Callable[[Entry], T]) -> Outcome[Entry, T] | None:
        return None if self._overloaded else self._send_one(entry, send)

    def _send_one[T](self, entry: Entry, send: Callable[[Entry], T]) -> Outcome[Entry, T]:
        try:
            return Outcome(entry, send(entry), error=None)
        except OrchestratorError as err:
            if _is_timeout(err):
                self._overloaded = True
                err.remedy = f"the API server may be overloaded; try again when it is less busy\n{err.remedy}"
            return Outcome(entry, value=None, error=err)


def _is_timeout(err: OrchestratorError | None) -> bool:
    return isinstance(err, ApiError) and (err.timed_out or err.status == HTTPStatus.GATEWAY_TIMEOUT)
