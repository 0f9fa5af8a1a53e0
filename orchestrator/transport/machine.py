"""A host over any transport: sudo, timeouts, retries and files.

Each command prints a random mark before and after its output. What the login shell or sudo prints before it is noise.
Until the host's identity is confirmed, a command only starts if the host has the expected boot ID.
"""

from __future__ import annotations

import hashlib
import os
import threading
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Protocol

from orchestrator.engine import retry
from orchestrator.engine.clock import Clock
from orchestrator.engine.host import Completed, Files, Stream, check_result, describe_command
from orchestrator.errors import (
    CommandTimedOut,
    HostAuthFailed,
    HostError,
    HostFileMissing,
    HostLacks,
    HostUnreachable,
)
from orchestrator.kube.model import Answer
from orchestrator.local.paths import fsync_file
from orchestrator.shell import invocation, script, with_whole_input
from orchestrator.transport import commands
from orchestrator.transport.commands import Sudo
from orchestrator.transport.output import CommandOutput
from orchestrator.transport.secrets import Secrets
from orchestrator.transport.sudo_password import SudoPassword, sudo_error
lazy from orchestrator.transport.sftp import SftpFiles

CHUNK_BYTES = 1 << 18
#: Timeout of the commands that find out how to become root.
SUDO_S = 20.0
#: Timeout of the command that shows whether the host is up.
UP_S = 10.0
#: The error text if something other than an SSH server responds, or one that hangs.
NO_GREETING = "no SSH banner received"
#: Attempts to copy a file that keeps changing.
MAX_COPY_ATTEMPTS = 3
_ANY_BOOT_ID = ""


class _UnexpectedBootId(Exception):
    """The command was not started, because the host has this boot ID instead of the expected one."""

    def __init__(self, boot_id: str) -> None:
        super().__init__(boot_id)
        self.boot_id = boot_id


class Transport(Protocol):
    """Carries commands to a host."""

    @property
    def user(self) -> str:
        """The user that commands run as."""

    @property
    def description(self) -> str:
        """How the host is reached, such as `ssh ADDRESS`."""

    def execute(
        self, argv: Sequence[str], *, stdin: Iterator[bytes], output: CommandOutput, deadline_s: float, repeatable: bool
    ) -> int:
        """Run a command, and return its exit status.

        After `deadline_s` seconds the connection counts as broken. If it breaks, the error is HostUnreachable for a
        `repeatable` command, and HostConnectionLost for any other.
        """

    def with_subsystem[T](self, service: str, talk: Callable[[Stream], T], *, silence_s: float) -> T:
        """Call `talk` with a connection to a service of the host, without retries."""

    def close(self) -> None:
        """Close the connection."""


#: Called with a host and its boot ID if that is not the expected one. Raises OtherMachine for the wrong host.
VerifyIdentity = Callable[["Machine", str], None]
#: Returns the environment variables that a command needs on a host.
Environment = Callable[["Machine", Sequence[str]], Mapping[str, str]]


@dataclass(eq=False, repr=False)
class Machine:
    """An `engine.host.Host` over a transport. Thread-safe."""

    name: str
    transport: Transport
    secrets: Secrets
    clock: Clock
    retry_timeout_s: float  # how long connections are retried
    boot_id: str = ""  # identifies the host at the first contact; "" accepts any host
    recognize: VerifyIdentity | None = None  # decides about a host with a different boot ID
    uses_sudo: bool = True  # otherwise all commands run, and all files are written, as the user who logs in
    environment: Environment | None = None

    def __post_init__(self) -> None:
        self._policy = replace(retry.HOST_CONNECT, give_up_s=self.retry_timeout_s)
        self._sudo: Sudo | None = None
        self._identity_confirmed = not self.boot_id
        self._mutex = threading.Lock()

    def close(self) -> None:
        self.transport.close()

    def run(  # noqa: PLR0913  the options of `RunOptions`
        self,
        argv: Sequence[str],
        *,
        timeout_s: float,
        stdin: bytes | Path = b"",
        checksummed: bool = False,
        sudo: bool = True,
        repeatable: bool = False,
        private: bool = False,
        label: str = "",
        stdout_to: Path | None = None,
        on_line: Callable[[str], None] | None = None,
    ) -> Completed:
        sudo_mode = self.sudo() if sudo and self.uses_sudo else Sudo.NONE
        stdin_prefix = commands.password_lines(self._sudo_password.current()) if sudo_mode is Sudo.PASSWORD else b""
        mark = uuid.uuid4().hex
        command = commands.with_environment(argv, self.environment(self, argv) if self.environment else {})
        if not checksummed:
            command = with_whole_input(command, _size_bytes(stdin))

        def execute(expected_boot_id: str) -> Completed:
            began = self.clock.now()
            marked_argv = commands.with_marks(
                command, timeout_s=timeout_s, mark=mark, sudo=sudo_mode, boot_id=expected_boot_id
            )
            with CommandOutput(stdout_to, on_line, marks=commands.marks(mark)) as output:
                rc = self.transport.execute(
                    marked_argv,
                    stdin=_stdin_chunks(stdin_prefix, stdin),
                    output=output,
                    deadline_s=timeout_s + commands.KILL_AFTER_S + commands.GRACE_S,
                    repeatable=repeatable,
                )
            if (other_boot_id := commands.find_other_boot(output.noise, mark)) is not None:
                raise _UnexpectedBootId(other_boot_id)
            if not output.began:
                raise self._not_started_error(output.noise, rc, sudo_mode)
            self._identity_confirmed = True
            took_s = self.clock.now() - began
            return Completed(tuple(argv), rc, output.stdout, output.stderr, took_s, private=private, label=label)

        done = retry.call(self._policy, lambda: self._with_identity_check(execute), clock=self.clock)
        if commands.timed_out(done.rc, done.took_s, timeout_s):
            raise CommandTimedOut(
                f"{self.name}: {describe_command(argv, label)} timed out after {timeout_s:g}s and was killed",
                remedy=f"check on {self.name} what the command is waiting for, then try again",
            )
        return done

    def _with_identity_check(self, execute: Callable[[str], Completed]) -> Completed:
        """Call `execute` with the expected boot ID. If the host has only rebooted, call it again without one."""
        expected_boot_id = _ANY_BOOT_ID if self._identity_confirmed else self.boot_id
        try:
            return execute(expected_boot_id)
        except _UnexpectedBootId as unexpected:
            actual_boot_id = unexpected.boot_id
        self._confirm_same_host(actual_boot_id)
        return execute(_ANY_BOOT_ID)  # the first call has not started the command

    def _confirm_same_host(self, actual_boot_id: str) -> None:
        """Accept a host that has rebooted. Raise OtherMachine if `recognize` finds that it is a different one."""
        if self.recognize:
            self.recognize(self._without_boot_id_check(), actual_boot_id)
        self._identity_confirmed = True

    def _without_boot_id_check(self) -> Machine:
        """Return a new Machine on the same connection that accepts any host."""
        return replace(self, boot_id=_ANY_BOOT_ID)

    def _without_retries(self) -> Machine:
        """Return a new Machine on the same connection that gives up at the first failure."""
        return replace(self, retry_timeout_s=0.0)

    def ask_whether_up(self) -> Answer:
        """Run an empty command, without retries. A refused connection also proves that the machine is up."""
        try:
            self._without_retries().run(["true"], timeout_s=UP_S, sudo=False, repeatable=True)
        except HostError as err:
            port_responded = isinstance(err.__cause__, ConnectionError | EOFError) or NO_GREETING in str(err)
            reached_sshd = not isinstance(err, HostUnreachable)  # as with a failed login
            return Answer(alive=port_responded or reached_sshd, text=str(err))
        return Answer(alive=True, text=f"{self.name} is up and runs commands")

    def _not_started_error(self, message: str, rc: int, sudo_mode: Sudo) -> HostError:
        """Return the error for a command that the login shell or sudo did not start."""
        last = message.splitlines()[-1][:256] if message else f"exit status {rc}"
        if sudo_mode is not Sudo.NONE and "sudo" in last:
            return sudo_error(self.name, self._user, message)
        return HostLacks(
            f"{self.name}: {self._user} can log in, but cannot run commands: {last}",
            remedy=f"log in as another user, or check the login shell on {self.name}: `getent passwd {self._user}`",
        )

    def with_subsystem[T](self, service: str, talk: Callable[[Stream], T], *, silence_s: float) -> T:
        if not self._identity_confirmed:  # only a command can check the boot ID
            self.run(["true"], timeout_s=UP_S, sudo=False, repeatable=True)

        attempt = partial(self.transport.with_subsystem, service, talk, silence_s=silence_s)

        return retry.call(self._policy, attempt, clock=self.clock)

    def with_sftp[T](self, talk: Callable[[Files], T], *, silence_s: float) -> T:
        return self.with_subsystem("sftp", lambda stream: talk(SftpFiles(stream, self.name)), silence_s=silence_s)

    def read(self, path: str, *, timeout_s: float) -> bytes:
        return self._read(commands.read_file(path), path, timeout_s).stdout

    def write(self, path: str, data: bytes, *, mode: int, owner: str, timeout_s: float) -> None:
        self._write(data, path, hashlib.sha256(data).hexdigest(), mode, owner, timeout_s)

    def send(self, local: Path, path: str, *, mode: int, owner: str, timeout_s: float) -> str:
        digest = hashlib.sha256()
        for chunk in _file_chunks(local):
            digest.update(chunk)
        sha256 = digest.hexdigest()
        self._write(local, path, sha256, mode, owner, timeout_s)
        return sha256

    def fetch(self, path: str, local: Path, *, timeout_s: float, verify_checksum: bool = True) -> str:
        """Download a file, verify its SHA-256, and return that. With `verify_checksum=False`, just return ""."""
        part = local.with_name(f".{local.name}.part")
        try:
            for _ in range(MAX_COPY_ATTEMPTS):
                sha256 = self._copy(path, part, timeout_s, with_hash=verify_checksum)
                with part.open("rb") as copy:
                    if verify_checksum and hashlib.file_digest(copy, "sha256").hexdigest() != sha256:
                        continue  # the file changed during the copy
                    fsync_file(copy.fileno())
                part.replace(local)
                return sha256
        finally:
            part.unlink(missing_ok=True)
        raise HostError(
            f"{self.name}: {path} changed during each of {MAX_COPY_ATTEMPTS} copies",
            remedy="stop the program that writes to the file, or copy a snapshot of the file",
        )

    def _copy(self, path: str, part: Path, timeout_s: float, *, with_hash: bool) -> str:
        """Copy a file to `part`, and return its SHA-256 on the host, or "". Hashing in parallel is a third faster."""
        with ThreadPoolExecutor(max_workers=1, thread_name_prefix="digest") as pool:
            digest = pool.submit(self._read, commands.hash_file(path), path, timeout_s) if with_hash else None
            self._read(commands.read_file(path), path, timeout_s, stdout_to=part)
        return digest.result().text.partition(" ")[0] if digest else ""

    def _read(self, argv: Sequence[str], path: str, timeout_s: float, stdout_to: Path | None = None) -> Completed:
        done = self.run(argv, timeout_s=timeout_s, repeatable=True, private=True, stdout_to=stdout_to)
        if done.rc == commands.MISSING:
            raise HostFileMissing(f"{self.name}: {path} does not exist", remedy=f"on {self.name}: ls -l {path}")
        return check_result(self, done)

    def _write(self, source: bytes | Path, path: str, sha256: str, mode: int, owner: str, timeout_s: float) -> None:
        argv = commands.write_file(path, mode=mode, owner=owner, sha256=sha256)
        done = self.run(argv, stdin=source, checksummed=True, timeout_s=timeout_s, repeatable=True)
        if done.rc:
            reasons = {commands.IS_DIRECTORY: "it is a directory", commands.DAMAGED: "it was corrupted in transit"}
            reason = reasons.get(done.rc) or done.error_text
            raise HostError(
                f"{self.name}: cannot write {path}: {reason}",
                remedy=f"check the directory, its permissions and its free space on {self.name}, then try again",
            )

    def sudo(self) -> Sudo:
        """Return how commands become root. The host is asked once."""
        if self.transport.user == "root":
            return Sudo.NONE
        with self._mutex:
            if self._sudo is None:
                self._sudo = self._find_sudo()
            return self._sudo

    def has_sudo(self) -> bool:
        try:
            self.sudo()
        except HostAuthFailed:
            return False
        return True

    def _find_sudo(self) -> Sudo:
        argv = invocation(script(__file__, "find_sudo.sh"))
        match self.run(argv, timeout_s=SUDO_S, sudo=False, repeatable=True).text:
            case "root":
                return Sudo.NONE
            case "free":  # sudo needs no password
                return Sudo.PASSWORDLESS
            case "password":
                self._sudo_password.ask_until_accepted()
                return Sudo.PASSWORD
            case "tty":
                raise HostAuthFailed(
                    f"{self.name}: sudo requires a terminal for {self._user} (`requiretty`), but commands have none",
                    remedy=f"add `Defaults:{self._user} !requiretty` with `visudo` on {self.name}, or log in as root",
                )
        raise HostAuthFailed(
            f"{self.name}: {self._user} is not root, and sudo is not installed",
            remedy="log in as root, or install sudo and allow it for the user",
        )

    def _test_sudo_password(self, password: str) -> str | None:
        """Return sudo's message if it rejects the password; None if it accepts it."""
        # The command is empty: after a wrong password, sudo would read a real command's stdin as further attempts.
        argv = ("sudo", "-k", "-S", "-p", "", "--", "sh", "-c", ":")
        stdin = iter([f"{password}\n".encode()])
        with CommandOutput() as output:
            rc = self.transport.execute(argv, stdin=stdin, output=output, deadline_s=SUDO_S, repeatable=True)
        return None if rc == 0 else output.stderr.decode(errors="replace")

    @property
    def _sudo_password(self) -> SudoPassword:
        return SudoPassword(self.name, self._user, self.secrets, self._test_sudo_password)

    @property
    def _user(self) -> str:
        return self.transport.user or "this user"


def _size_bytes(stdin: bytes | Path) -> int:
    try:
        return len(stdin) if isinstance(stdin, bytes) else stdin.stat().st_size
    except OSError as err:
        raise HostError(
            f"cannot read the command's input: {err}", remedy="check the file on this machine, then try again"
        ) from err


def _stdin_chunks(stdin_prefix: bytes, stdin: bytes | Path) -> Iterator[bytes]:
    if stdin_prefix:
        yield stdin_prefix
    if isinstance(stdin, bytes):
        for start in range(0, len(stdin), CHUNK_BYTES):
            yield stdin[start : start + CHUNK_BYTES]
    else:
        yield from _file_chunks(stdin)


def _file_chunks(path: Path) -> Iterator[bytes]:
    # Source: fd(4) of macOS: opening /dev/fd/N duplicates the descriptor, so all readers of a decrypted snapshot would
    # share one file offset. `pread` does not use it.
    with path.open("rb", buffering=0) as source:
        offset = 0
        while chunk := os.pread(source.fileno(), CHUNK_BYTES, offset):
            offset += len(chunk)
            yield chunk
