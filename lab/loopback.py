"""Loopback ports and sockets for local servers."""

from __future__ import annotations

import random
import socket
from typing import TYPE_CHECKING

from lab.errors import LabError
from lab.processes import wait_for

if TYPE_CHECKING:
    from pathlib import Path

    from lab.processes import Daemon

ADDRESS = "127.0.0.1"
#: Below the range that the kernel takes the ports of outgoing connections from.
_PORTS = range(20000, 32000)


def free_port() -> int:
    """Return a free port."""
    for port in random.sample(_PORTS, len(_PORTS)):
        with socket.socket() as probe:
            try:
                probe.bind((ADDRESS, port))
            except OSError:
                continue
            return port
    raise LabError("no port is free on loopback", remedy="stop some of the listening processes: `ss -ltnp`")


def accepts_connections(path: Path) -> bool:
    """Whether a server listens on a Unix socket. The file appears earlier, at `bind`."""
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0


def until_listens(what: str, daemon: Daemon, port: int, *, timeout_s: float) -> None:
    """Return once a server that was started listens.

    Raises:
        LabError: The server exited, or did not start listening in time.
    """

    def listens() -> bool:
        if daemon.pid() is None:
            raise LabError(f"{what} ended:\n{daemon.last_words()}", remedy=f"see {daemon.log}")
        with socket.socket() as probe:
            return probe.connect_ex((ADDRESS, port)) == 0

    wait_for(f"{what} to listen", listens, timeout_s=timeout_s, pause_s=0.02, remedy=f"see {daemon.log}")
