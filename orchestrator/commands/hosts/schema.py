"""Documents of `hosts check` and `hosts trust`."""

from __future__ import annotations

from orchestrator.output.run_result import UpgradeFinding
from orchestrator.output.schema import Document, Shape


class HostShape(Shape):
    """The result of checking one host."""

    name: str  # The name of the node, or the host in the arguments.
    via: str  # How it is reached: `ssh` and an address, or `docker exec` and a container.
    reached: bool  # Whether commands run there.
    user: str | None  # The login user. Null if the host is unreachable.
    #: How commands become root: `is root`, `sudo without a password` or `sudo with a password`. Null if they cannot.
    root: str | None
    #: Whether the host runs systemd. If so, long commands run as systemd units. Null if the host is unreachable.
    systemd: bool | None
    latency_s: float | None  # The round-trip time of an empty command over an open connection.
    error: str  # Why the host is not usable; empty if it is. With any error, the exit code is 11.
    remedy: str  # What to do about the error.


class HostList(Document):
    """The result of `hosts check`."""

    hosts: list[HostShape]  # The hosts in the order of the arguments or of the cluster.
    findings: list[UpgradeFinding]  # What a reboot would break on the nodes, and who else is working there.


class HostKeyShape(Shape):
    """A host key that is trusted now."""

    host: str  # The host in the arguments.
    name: str  # The name in the known_hosts file.
    type: str  # The type of the key.
    fingerprint: str  # The fingerprint, as `ssh-keygen -l` shows it.
    state: str  # `known`, `new`, or `changed` if the key replaced another one.
    file: str  # The known_hosts file with this key. If the key was known before: the file for new keys.


class HostKeyList(Document):
    """The result of `hosts trust`."""

    keys: list[HostKeyShape]  # All keys of the hosts. All of them are trusted now.
