"""A quick check of the API, for the steps of a start, which may find it down."""

from __future__ import annotations

import math

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.clock import Clock
from orchestrator.errors import ApiError

#: An unreachable API server is not tried again for this long. Otherwise a preview would wait for it in each step.
API_RETRY_S = 1.0


class ApiProbe:
    """Detects quickly that the API is down. Other requests would wait a minute for it."""

    def __init__(self) -> None:
        self._failed_at = -math.inf
        self._error = ""

    def why_down(self, reader: ClusterReader, clock: Clock) -> str:
        """Ping the API, unless that has just failed. Return the error; "" if it responds."""
        if clock.now() - self._failed_at < API_RETRY_S:
            return self._error
        try:
            reader.ping_api()
        except ApiError as err:
            self._error = str(err)
            self._failed_at = clock.now()
            return self._error
        return ""
