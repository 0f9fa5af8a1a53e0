"""Space out failing SSH connections, so that a host's firewall does not lock this machine out."""

from __future__ import annotations

import errno
import socket
import threading
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from orchestrator.engine.clock import Clock
from orchestrator.errors import HostAuthFailed, HostError, HostUnreachable

#: The pauses after consecutive failures; the last one repeats. They meet two requirements:
#: - Any five in a row total over 30 s. Source: `ufw limit` rejects the sixth connection in 30 s.
#: - The last exceeds 10 s. Rejected attempts count twice, so faster retries would keep an existing lockout going.
#:   Source: Linux, `xt_recent.c`: once for `--set`, and once for `--update`.
PAUSES_S = (1.0, 3.0, 6.0, 10.0, 11.0)
_NO_ROUTE = (errno.EHOSTDOWN, errno.EHOSTUNREACH, errno.ENETUNREACH)


@dataclass(frozen=True, slots=True)
class _Failures:
    count: int
    latest: HostError
    retry_at: float


class ConnectBackoff:
    """Limits the attempts to connect to each server, however many threads and retry loops ask. Thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._failures: dict[Hashable, _Failures] = {}
        self._mutex = threading.Lock()

    def check(self, server: Hashable) -> None:
        """Repeat the server's latest error during a pause. This never waits, so callers keep their deadlines."""
        with self._mutex:
            failures = self._failures.get(server)
        if failures and self._clock.now() < failures.retry_at:
            latest = failures.latest
            raise type(latest)(str(latest), remedy=latest.remedy) from latest.__cause__

    @contextmanager
    def counting_failures(self, server: Hashable) -> Iterator[None]:
        """Start a pause if the server refuses the connection or the login, as a host does while it boots."""
        try:
            yield
        except (HostUnreachable, HostAuthFailed) as err:
            if _is_down(err.__cause__):  # its firewall saw nothing, and counts from zero after a boot
                self.reset(server)
            else:
                self._pause(server, err)
            raise

    def reset(self, server: Hashable) -> None:
        """Forget the server's failures."""
        with self._mutex:
            self._failures.pop(server, None)

    def _pause(self, server: Hashable, err: HostError) -> None:
        with self._mutex:
            earlier = self._failures[server].count if server in self._failures else 0
            pause_s = PAUSES_S[min(earlier, len(PAUSES_S) - 1)]
            self._failures[server] = _Failures(earlier + 1, err, self._clock.now() + pause_s)


def _is_down(cause: BaseException | None) -> bool:
    if isinstance(cause, TimeoutError | socket.gaierror):
        return True
    return isinstance(cause, OSError) and cause.errno in _NO_ROUTE
