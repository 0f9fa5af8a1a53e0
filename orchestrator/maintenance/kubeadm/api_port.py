"""Find the port on which an API server listens."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

#: Source: kube-apiserver, the default of `--secure-port`.
DEFAULT_API_PORT = 6443


def api_port(flags: Mapping[str, str] | Iterable[tuple[str, str]]) -> int:
    """Return the port of an API server with these flags, whose names have no leading dashes."""
    port = dict(flags).get("secure-port", "")
    return int(port) if port.isdecimal() else DEFAULT_API_PORT
