"""An OpenSSH server on loopback, with its own keys, for testing and benchmarking the SSH transport."""

from __future__ import annotations

import contextlib
import getpass
import os
import pwd
import signal
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from lab import state, testtools
from lab.loopback import ADDRESS, free_port, until_listens
from lab.processes import TIED_TO_US, Daemon, run

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

START_S = 60


@dataclass(frozen=True)
class Sshd:
    """A server that runs, or ran.

    Attributes:
        directory: All of it: keys, configuration, log.
        port: Where it listens.
        kinds: The host key types.
    """

    directory: Path
    port: int
    kinds: tuple[str, ...]

    @property
    def user(self) -> str:
        """Who can log in."""
        return getpass.getuser()

    @property
    def client_key(self) -> Path:
        """The private key that it accepts."""
        return self.directory / "client"

    @property
    def authorized_keys(self) -> Path:
        """The keys that it accepts."""
        return self.directory / "authorized_keys"

    @property
    def known_hosts(self) -> str:
        """The lines of known_hosts for all of its keys."""
        keys = [self.host_key(kind).with_suffix(".pub").read_text().split()[:2] for kind in self.kinds]
        return "".join(f"[{ADDRESS}]:{self.port} {' '.join(key)}\n" for key in keys)

    @property
    def daemon(self) -> Daemon:
        """Its process."""
        return Daemon(f"sshd-{self.port}", self.directory / "sshd.pid", self.directory / "sshd.log")

    def host_key(self, kind: str) -> Path:
        """Return the private host key of a type."""
        return self.directory / f"host_{kind}"

    def ssh_config(self, known_hosts: Path, *, alias: str = "*") -> str:
        """Return what ~/.ssh/config needs to reach it."""
        lines = {
            "HostName": ADDRESS,
            "Port": self.port,
            "User": self.user,
            "IdentityFile": self.client_key,
            "IdentitiesOnly": "yes",
            "IdentityAgent": "none",
            "UserKnownHostsFile": known_hosts,
            "GlobalKnownHostsFile": "none",
        }
        return f"Host {alias}\n" + "".join(f"  {key} {value}\n" for key, value in lines.items())

    def start(self) -> None:
        """Start it, and wait until it listens."""
        program = str(testtools.openssh() / "sshd")
        self.daemon.start([*TIED_TO_US, program, "-D", "-e", "-f", str(self.directory / "sshd_config")])
        until_listens("sshd", self.daemon, self.port, timeout_s=START_S)

    def stop(self) -> None:
        """Stop accepting connections. Existing connections stay open."""
        self.daemon.stop()

    def sessions(self) -> tuple[int, ...]:
        """Return the processes that serve a connection each."""
        return _servers_below([self.daemon.pid()])

    def session_processes(self) -> tuple[int, ...]:
        """Return the sessions and their unprivileged children, which hold the sockets, but not the commands."""
        sessions = self.sessions()
        return (*sessions, *_servers_below(sessions))

    def cut(self) -> int:
        """End all connections from one moment to the next, and no command with them; how many there were."""
        sessions = self.sessions()
        for pid in self.session_processes():
            with contextlib.suppress(ProcessLookupError):  # it ended by itself meanwhile
                os.kill(pid, signal.SIGKILL)
        return len(sessions)


def create(directory: Path, *, kinds: tuple[str, ...] = ("ed25519",), only_sftp: bool = False) -> Sshd:
    """Create a server in an empty directory: all its files, nothing started. With `only_sftp` nobody has a shell."""
    if os.geteuid() == 0:
        _allow_privilege_separation()
    directory.mkdir(parents=True, mode=0o700)
    made = Sshd(directory, free_port(), kinds)
    for path, kind in ((made.client_key, "ed25519"), *((made.host_key(kind), kind) for kind in kinds)):
        run([str(testtools.openssh() / "ssh-keygen"), "-q", "-t", kind, "-N", "", "-C", "", "-f", str(path)])
    made.authorized_keys.write_text(made.client_key.with_suffix(".pub").read_text())
    settings = {
        "ListenAddress": f"{ADDRESS}:{made.port}",
        "AuthorizedKeysFile": made.authorized_keys,
        "PidFile": "none",
        "PerSourcePenalties": "no",  # tests fail to log in on purpose, all from one address
        "StrictModes": "no",
        "PermitRootLogin": "yes",
        "PasswordAuthentication": "no",
        "KbdInteractiveAuthentication": "no",
        "MaxStartups": "1000",
        "MaxSessions": "200",
        "PrintMotd": "no",
        "UseDNS": "no",
        "Subsystem": "sftp internal-sftp",
    }
    if only_sftp:
        settings["ForceCommand"] = "internal-sftp"
    keys = "".join(f"HostKey {made.host_key(kind)}\n" for kind in kinds)
    (directory / "sshd_config").write_text(keys + "".join(f"{key} {value}\n" for key, value in settings.items()))
    return made


def _allow_privilege_separation() -> None:
    """Create what sshd needs to start as root. Source: OpenSSH, README.privsep: a user `sshd`, and /var/empty."""
    Path("/var/empty").mkdir(mode=0o755, exist_ok=True)
    with state.lock("sshd-user"):
        try:
            pwd.getpwnam("sshd")
        except KeyError:
            run(["/usr/sbin/useradd", "--system", "--home-dir=/var/empty", "--shell=/usr/sbin/nologin", "sshd"])


@contextmanager
def running(directory: Path, *, kinds: tuple[str, ...] = ("ed25519",), only_sftp: bool = False) -> Iterator[Sshd]:
    """Run a server for the duration of the context. It never outlives this process."""
    made = create(directory, kinds=kinds, only_sftp=only_sftp)
    made.start()
    try:
        yield made
    finally:
        made.cut()
        made.stop()


def _servers_below(parents: Collection[int | None]) -> tuple[int, ...]:
    """Return the children of these processes that are part of sshd."""
    # Source: proc(5), `stat`: the name in brackets may contain spaces. Since OpenSSH 9.8 it is `sshd-session`.
    found = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            head, _, tail = path.read_text().rpartition(")")
        except FileNotFoundError, ProcessLookupError:
            continue
        if "(sshd" in head and int(tail.split()[1]) in parents:
            found.append(int(path.parent.name))
    return tuple(found)
