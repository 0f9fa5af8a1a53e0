"""The hosts of one process. Each is connected once."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from typing import Self

from orchestrator.engine.clock import Clock
from orchestrator.transport.config import Route, SshConfig
from orchestrator.transport.keyring import Keyring
from orchestrator.transport.local import login_transport
from orchestrator.transport.locate import LocalLocation, Location, SshLocation
from orchestrator.transport.machine import Environment, Machine, Transport, VerifyIdentity
from orchestrator.transport.process import ContainerTransport
from orchestrator.transport.secrets import Secrets
from orchestrator.transport.ssh import ConnectionPool, SshTransport


@dataclass(eq=False, repr=False)
class HostPool:
    """Returns hosts by their location. A context manager that closes all connections. Thread-safe."""

    config: SshConfig
    secrets: Secrets
    clock: Clock
    retry_timeout_s: float
    recognize: VerifyIdentity | None = None  # for an unexpected boot ID: tells a reboot from the wrong machine
    environment: Environment | None = None  # returns the variables that a command needs on a host

    def __post_init__(self) -> None:
        self.connections = ConnectionPool(Keyring(self.secrets), self.clock)
        self._hosts: dict[Location, Machine] = {}
        self._mutex = threading.Lock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        with self._mutex:
            for host in self._hosts.values():
                host.close()
            self._hosts.clear()
        self.connections.close()

    def host(self, location: Location) -> Machine:
        """Return the host at a location, without connecting to it."""
        with self._mutex:
            if location in self._hosts:
                return self._hosts[location]
        name, transport = self._transport(location)  # runs `ssh -G`, so not under the lock
        host = Machine(
            name,
            transport,
            self.secrets,
            self.clock,
            retry_timeout_s=self.retry_timeout_s,
            boot_id=location.boot_id,
            recognize=self.recognize,
            environment=self.environment,
        )
        with self._mutex:
            return self._hosts.setdefault(location, host)

    def route(self, location: SshLocation) -> Route:
        return self.config.route(
            location.alias,
            location.address,
            location.user,
            location.port,
            fallback_addresses=location.fallback_addresses,
        )

    def _transport(self, location: Location) -> tuple[str, Transport]:
        """Return the host's name for messages, and its transport."""
        if isinstance(location, SshLocation):
            return location.alias, SshTransport(self.route(location), self.connections)
        if isinstance(location, LocalLocation):
            return location.node, login_transport()
        return location.container, ContainerTransport(location.container, location.engine)
