"""Reduce the nested exceptions of a failed connection to one readable line."""

from __future__ import annotations

import re

from kubernetes.client import ApiException

#: What to strip from error texts: urllib3's object and preamble, error numbers, OpenSSL's code and its line in Python.
_NOISE = re.compile(
    r"^(SOCKS)?HTTPS?Connection\([^)]*\): |Failed to establish a new connection: "
    r"|\[Errno -?\d+\] |\[SSL[^]]*\] | \(_ssl\.c:\d+\)"
)
CLOSED_BY_SERVER = "the API server closed the connection"
#: Patterns in the errors of OpenSSL, http.client, urllib3 and the operating system, and what they mean.
_PLAIN_MESSAGES = {
    r"^wrong version number$": "the server does not use TLS",
    r"^PEM lib$": "one of them is not in PEM format",
    r"^Connection refused$": "connection refused",
    r"^No route to host$": "no route to host",
    r"^Network is unreachable$": "network is unreachable",
    r"Connection to \S+ timed out": "connection timed out",
    r"EOF occurred|connection has been closed|Remote end closed|Connection reset by peer|Broken pipe": CLOSED_BY_SERVER,
    r"^IncompleteRead|Response ended prematurely|InvalidChunkLength": CLOSED_BY_SERVER,
}


def root_cause(err: BaseException) -> str:
    """Return the innermost cause of a connection error, in one line."""
    if isinstance(err, ApiException) and err.__context__:  # Source: ApiException wraps urllib3's SSLError.
        err = err.__context__
    cause = _innermost_error(err)
    one_line = " ".join(str(cause).split())
    text = _NOISE.sub("", one_line)[:256]
    for pattern, meaning in _PLAIN_MESSAGES.items():
        if re.search(pattern, text):
            return meaning
    return text or type(cause).__name__


def _innermost_error(err: BaseException) -> BaseException:
    # Source: urllib3 puts a cause into `reason`, or into `args` after a text.
    for wrapped in (getattr(err, "reason", None), *err.args):
        if isinstance(wrapped, BaseException):
            return _innermost_error(wrapped)
    return err
