"""Detect API servers that have just started: they forbid all requests until they have loaded the RBAC objects."""

from __future__ import annotations

from typing import TYPE_CHECKING

from orchestrator.errors import ApiError, ApiForbidden, ApiUnreachable

if TYPE_CHECKING:
    from orchestrator.engine.clock import Clock
    from orchestrator.kube.session import Response, Session

#: How long a server that has not responded before may count as starting. Short, so that a user who really lacks the
#: permission gets the error soon.
LOADING_S = 20.0
#: The same for a server that has responded before, and may be restarting (39 s seen).
RESTARTING_S = 60.0
STARTING = "the API server is still starting (RBAC rules are not loaded yet)"


class StartupDetector:
    """Decides whether a 403 is final, or comes from a server that has not loaded its RBAC objects yet.

    A starting server also forbids `/readyz`. A running server allows it to all users, so a 200 there means that the 403
    is final. In clusters that forbid `/readyz` altogether, give up after a while.
    Source: seen on API servers 1.36 and 1.37 in their first seconds; role `system:public-info-viewer`.
    """

    def __init__(self, session: Session, clock: Clock) -> None:
        self._session = session
        self._clock = clock
        self._unready_since: float | None = None

    def record_success(self) -> None:
        """Note that the server granted a request. From now on, an outage may be a restart, which is worth a wait."""
        self._unready_since = None
        self._session.expects_api = True

    def failure(self, answer: Response, what: str) -> ApiError:
        """Return the error for a failed response, which is temporary while the server starts."""
        err = self._session.failure(answer, what)
        if isinstance(err, ApiForbidden) and self.poll_is_starting():
            return ApiUnreachable(
                f"cannot {what}: {STARTING}",
                remedy="wait a minute, then try again",
                status=answer.status,
            )
        return err

    def poll_is_starting(self) -> bool:
        """Return whether `/readyz` fails, and has not been failing for longer than a start takes."""
        now = self._clock.now()
        try:
            ready = self._session.send("GET", "/readyz", timeout_s=5.0).status == 200
        except ApiError:
            ready = False
        if ready:
            self._unready_since = None
            return False
        if self._unready_since is None:
            self._unready_since = now
        may_be_restarting = self._session.expects_api
        limit_s = RESTARTING_S if may_be_restarting else LOADING_S
        return now - self._unready_since < limit_s
