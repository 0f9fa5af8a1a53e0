"""Hosts for tests. The current user counts as root, so the tests need no sudo."""

import os
from pathlib import Path

from orchestrator.engine.clock import SystemClock
from orchestrator.transport.config import SshConfig
from orchestrator.transport.keyring import Keyring
from orchestrator.transport.local import LocalTransport
from orchestrator.transport.machine import Machine
from orchestrator.transport.secrets import Secrets
from orchestrator.transport.ssh import ConnectionPool, SshTransport


class HereAsRoot(LocalTransport):
    """This machine, as if we were root."""

    user = "root"

    def execute(self, argv, **how):
        """Files meant for root are owned by the current user."""
        me = f"{os.getuid()}:{os.getgid()}"
        return super().execute([me if word == "root:root" else word for word in argv], **how)


def machine(transport, *, name="node-1", secrets=None, retry_timeout_s=0.0, clock=None, uses_sudo=True):
    """A host over a transport."""
    return Machine(
        name,
        transport,
        secrets or Secrets(),
        clock or SystemClock(),
        retry_timeout_s=retry_timeout_s,
        uses_sudo=uses_sudo,
    )


def local(**how):
    return machine(HereAsRoot(), **how)


def over_ssh(config: Path, alias="node-1", *, secrets=None, **how):
    """A host that is reached as a settings file specifies."""
    known = secrets or Secrets()
    board = ConnectionPool(Keyring(known), how.get("clock"))
    route = SshConfig(config, None).route(alias)
    return machine(SshTransport(route, board), name=alias, secrets=known, **how)


def as_oneself(config: Path, alias="node-1", **how):
    """A host behind a real sshd on this machine. Commands run as whoever runs the tests, who may have no sudo."""
    return over_ssh(config, alias, uses_sudo=False, **how)


def settings(alias, port, **more):
    """A block of ~/.ssh/config for a server on loopback."""
    lines = {
        "HostName": "127.0.0.1",
        "Port": port,
        "User": "root",
        "IdentityAgent": "none",
        "GlobalKnownHostsFile": "none",
        "HashKnownHosts": "no",
        **more,
    }
    return f"Host {alias}\n" + "".join(f"  {key} {value}\n" for key, value in lines.items())
