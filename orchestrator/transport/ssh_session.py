"""paramiko's `Transport`, without the waits that can last forever. Source: paramiko 5.1."""

from __future__ import annotations

import threading
import time
from typing import Any

import paramiko
from paramiko.auth_handler import AuthOnlyHandler
from paramiko.common import cMSG_SERVICE_REQUEST

_CHECK_S = 0.1


class SshSession(paramiko.ServiceRequestingTransport):  # type: ignore[misc]
    """One SSH connection.

    Like `ssh`, it requests the authentication service once. paramiko's plain `Transport` does so before each key, and
    servers written in Go then disconnect. Source: paramiko/paramiko#23.
    """

    address = ""  # of the host

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._may_authenticate = threading.Event()
        super().__init__(*args, **kwargs)

    def run(self) -> None:
        """Close the connection after any error in paramiko's thread."""
        # paramiko expects two arguments in each OSError, but a broken jump raises one with a single argument. The
        # thread then ends with a traceback, and the connection seems to be active forever.
        try:
            super().run()
        except Exception as err:  # noqa: BLE001  users of the connection see that it is closed
            self.saved_exception = err
            self.close()
            if self.completion_event is not None:
                self.completion_event.set()

    def ensure_session(self) -> None:
        """Prepare an attempt to log in. paramiko's own version ignores a lost connection, and has no timeout."""
        self.auth_handler = _LoginAttempt(self)  # first, because a banner may arrive at any time
        if self.is_active() and not self._may_authenticate.is_set():
            request = paramiko.Message()
            request.add_byte(cMSG_SERVICE_REQUEST)
            request.add_string("ssh-userauth")
            self._send_message(request)
        deadline = time.monotonic() + self.auth_timeout
        while self.is_active() and not self._may_authenticate.wait(_CHECK_S):
            if time.monotonic() > deadline:
                raise paramiko.AuthenticationException("Authentication timeout.")
        if not self.is_active():
            raise self.get_exception() or paramiko.SSHException("the connection was closed")

    def _parse_service_accept(self, _message: paramiko.Message) -> None:
        self._may_authenticate.set()


class _LoginAttempt(AuthOnlyHandler):  # type: ignore[misc]
    """Keeps one event for the response. paramiko creates it after sending the request, and misses a fast response."""

    def __init__(self, session: SshSession) -> None:
        self._responded = threading.Event()
        super().__init__(session)

    @property
    def auth_event(self) -> threading.Event:
        return self._responded

    @auth_event.setter
    def auth_event(self, _event: threading.Event | None) -> None:
        pass
