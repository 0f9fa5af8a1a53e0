"""The interface of a host: run commands, read and write files.

`transport/` has the implementations, for SSH, containers and this machine. `tests/contract/hosts.py` tests them all.
Everything runs as root unless `sudo=False` is given. All methods raise HostError.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Generator, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol, Required, TypedDict, Unpack

from orchestrator.errors import CommandFailed, ResumeHint
from orchestrator.messages.text import without_passwords
from orchestrator.shell import script_name

#: This program's directory on hosts.
STATE = "/var/lib/orchestrator"


def plan_directory(plan: str) -> str:
    """Return the directory on hosts for the files of the plan with this name."""
    return f"{STATE}/{plan}"


@dataclass(frozen=True, slots=True)
class Completed:
    """The result of a command that exited, with any exit status."""

    argv: tuple[str, ...]
    rc: int  # the exit status; 128 plus the signal's number if a signal killed the command
    stdout: bytes  # standard output; empty if it went to a file; for a detached command, the first and the last MiB
    stderr: bytes  # the last MiB of standard error
    took_s: float  # how long the command took, including the connection
    log: str = ""  # the file with all output; "" if the command was not recorded
    private: bool = False  # standard output may contain secrets
    label: str = ""  # as in `RunOptions`

    @property
    def text(self) -> str:
        """Standard output as text, without surrounding white space."""
        return self.stdout.decode(errors="replace").strip()

    @property
    def error_text(self) -> str:
        """The end of standard error, or else of standard output unless it is private, for an error message."""
        printed = self.stderr.strip() or (b"" if self.private else self.stdout.strip())
        # Mask a longer tail than is shown: a URL that is cut off in its password would no longer be recognized as one.
        output = without_passwords(printed[-4096:].decode(errors="replace"))
        # Source: dash, `evalbltin`: a builtin reports every failed write as "I/O error", which suggests a broken disk.
        return re.sub(r"\b(echo|printf): I/O error", r"\g<0> (the disk may be full)", output)[-256:]


@dataclass(frozen=True, slots=True)
class HostCheck:
    """The result of `orchestrator hosts check` for one host."""

    name: str
    via: str  # how the host is reached
    user: str = ""  # "" if the host cannot be reached
    root: str = ""  # how commands become root
    systemd: bool = False
    latency_s: float | None = None  # of an empty command on an open connection; None if the host cannot be reached
    error: str = ""  # "" if the host can be used
    remedy: str = ""


@dataclass(frozen=True, slots=True)
class HostKeyStatus:
    """A host key that `orchestrator hosts trust` shows."""

    host: str
    name: str  # in known_hosts
    kind: str
    fingerprint: str
    state: str  # `known`, `new`, or `changed` if the key replaces another one
    file: str  # the known_hosts file


class Stream(Protocol):
    """A connection to a service of a host. Its methods raise HostUnreachable if the connection breaks."""

    def send(self, content: bytes) -> None:
        """Send all of `content`."""

    def receive(self, max_bytes: int) -> bytes:
        """Return the next bytes as soon as there are any; b"" at the end."""


class FileRefused(Exception):
    """A host refused an operation on a file. The message is the reason; `missing` if the file does not exist."""

    def __init__(self, why: str, *, missing: bool = False) -> None:
        super().__init__(why)
        self.missing = missing


class ProtocolError(Exception):
    """A host's answer does not follow the protocol."""


@dataclass(frozen=True, slots=True)
class FileAttributes:
    """A file or directory, as SFTP describes it. None means that the server left the value out."""

    name: str
    size_bytes: int | None
    mode: int | None  # the type and the permissions, as in `stat`
    modified: int | None  # seconds since the epoch


class Files(Protocol):
    """Files of a host over SFTP. The methods raise FileRefused, ProtocolError, or HostUnreachable."""

    def list_directory(self, directory: str) -> list[FileAttributes]:
        """Return the entries of a directory, in any order. Symbolic links are not followed."""

    def stat(self, path: str, *, follow: bool = False) -> FileAttributes | None:
        """Describe a file; None if it does not exist. `follow` follows a symbolic link."""

    def make_directory(self, path: str, mode: int) -> None:
        """Create a directory."""

    def remove(self, path: str) -> None:
        """Remove a file or a symbolic link, if it exists."""

    def rename(self, path: str, to: str) -> None:
        """Rename a file, and replace an existing one."""

    def write(self, path: str, pieces: Iterable[bytes]) -> None:
        """Create a file that only its owner can read."""

    def read(self, path: str, size_bytes: int) -> Generator[bytes]:
        """Yield the first bytes of a file. Raise ProtocolError if the file has fewer."""


class RunOptions(TypedDict, total=False):
    """Options of `Host.run`."""

    timeout_s: Required[float]  # after this time the command and its children are killed on the host
    stdin: bytes | Path  # standard input; the command only starts once the host has all of it
    checksummed: bool  # the input is only used after its checksum is verified, so the command gets it as it arrives
    sudo: bool  # run as root, which is the default, not as the user who logs in
    repeatable: bool  # the command can run twice, so it is repeated if the connection breaks
    private: bool  # the output contains secrets: it is not recorded, and errors do not quote standard output
    label: str  # replaces the arguments in errors and records, because a user's command may contain a token
    stdout_to: Path | None  # a local file for standard output; it is recreated, readable by this user only
    on_line: Callable[[str], None] | None  # called with each line of both streams


class Host(Protocol):
    """One machine."""

    @property
    def name(self) -> str:
        """The node's name."""

    def run(self, argv: Sequence[str], **options: Unpack[RunOptions]) -> Completed:
        """Run a command and wait for it to exit. For a shell, use `shell.invocation`.

        `argv` must not contain secrets: other users of the host can read the arguments.

        Raises:
            CommandTimedOut: The command was killed after its timeout.
            HostUnreachable: The command was not started.
            HostConnectionLost: The connection broke; the command's result is unknown.
        """

    def read(self, path: str, *, timeout_s: float) -> bytes:
        """Return the contents of a file."""

    def write(self, path: str, data: bytes, *, mode: int, owner: str, timeout_s: float) -> None:
        """Write a file atomically. An existing file or symbolic link is replaced; the directory must exist.

        The file has its `mode` from the first byte on. `owner` is as for chown; "" for the user who writes.
        """

    def fetch(self, path: str, local: Path, *, timeout_s: float, verify_checksum: bool = True) -> str:
        """Copy a file from the host, atomically and readable by this user only. Return its SHA-256 in hex.

        Without `verify_checksum`, checksums are not compared, and the result is "": for files with a checksum inside.
        """

    def send(self, local: Path, path: str, *, mode: int, owner: str, timeout_s: float) -> str:
        """Copy a file to the host as `write` does, and return its SHA-256 in hex."""

    def with_sftp[T](self, talk: Callable[[Files], T], *, silence_s: float) -> T:
        """Call `talk` with an SFTP session of the user who logs in, and return its result. Needs no commands.

        `talk` is called again if the connection breaks, which it does after `silence_s` without data.

        Raises:
            HostLacks: The host has no SFTP.
            HostUnreachable: There is no connection, or it broke.
            ProtocolError: The server does not speak SFTP.
        """

    def close(self) -> None:
        """Close the connection. The next operation opens a new one."""


def format_command(argv: Sequence[str], most: int = 120) -> str:
    """Return a command as one line of at most `most` characters."""
    text = " ".join(shlex.join(argv).split())
    return text if len(text) <= most else text[: most - 1] + "…"


def describe_command(argv: Sequence[str], label: str = "") -> str:
    """Name a command in an error. A script is not quoted, because its first lines say little."""
    if label:
        return label
    if name := script_name(argv):
        return f"the script {name}"
    has_script = any("\n" in word.strip() for word in argv)
    if has_script:
        return "a script"
    return f"`{format_command(argv)}`"


def check_result(host: Host, done: Completed, *, remedy: str | ResumeHint = "") -> Completed:
    """Return `done`, or raise CommandFailed if its exit status is not 0."""
    if done.rc == 0:
        return done
    if not remedy:
        remedy = f"run the command on {host.name}, fix the problem, and try again"
        if script_name(done.argv):  # it is not a file on the host
            remedy = f"fix the problem on {host.name}, and try again"
    command = describe_command(done.argv, done.label)
    raise CommandFailed(
        f"{host.name}: {command} exited with code {done.rc}: {done.error_text or 'no output'}",
        remedy=remedy,
        rc=done.rc,
    )
