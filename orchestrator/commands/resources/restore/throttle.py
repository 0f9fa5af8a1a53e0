"""Send a few objects at once, or one at a time to an API server that cannot keep up."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from http import HTTPStatus
from typing import TypeVar

from orchestrator.commands.resources.restore.records import Entry
from orchestrator.engine.parallel import Outcome, attempt_all
from orchestrator.errors import ApiError, OrchestratorError

T = TypeVar("T")

#: Objects that are sent at once.
AT_ONCE = 4


class Throttle:
    """Sends objects in parallel until the first timeout. Large CRDs can take a busy API server that long."""

    def __init__(self) -> None:
        self._overloaded = False

    def attempt_all(self, entries: Sequence[Entry], send: Callable[[Entry], T]) -> Iterator[Outcome[Entry, T]]:
        """Yield the outcomes in order. An object that timed out among others is sent again on its own."""

        def attempt(entry: Entry) -> Outcome[Entry, T]:
            try:
                return Outcome(entry, send(entry), error=None)
            except OrchestratorError as err:
                if _is_timeout(err):
                    self._overloaded = True
                    err.remedy = f"the API server may be overloaded; try again when it is less busy\n{err.remedy}"
                return Outcome(entry, value=None, error=err)

        def attempt_in_parallel(entry: Entry) -> Outcome[Entry, T] | None:
            """Return None if the object has to be sent on its own."""
            if self._overloaded:
                return None
            outcome = attempt(entry)
            return None if _is_timeout(outcome.error) else outcome

        for parallel in attempt_all(entries, attempt_in_parallel, at_once=AT_ONCE):
            yield parallel.value or attempt(parallel.item)


def _is_timeout(err: OrchestratorError | None) -> bool:
    if not isinstance(err, ApiError):
        return False
    return err.status == HTTPStatus.GATEWAY_TIMEOUT or (err.status is None and "no response" in str(err))
