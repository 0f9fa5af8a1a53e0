"""Run commands as processes of this machine, for this machine's own node and for containers."""

from __future__ import annotations

import contextlib
import os
import re
import selectors
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO, Any

from orchestrator.engine.host import Stream
from orchestrator.errors import HostConnectionLost, HostError, HostLacks, HostUnreachable
from orchestrator.local.child_process import ChildProcess
from orchestrator.local.paths import exists
from orchestrator.transport.output import CommandOutput

READ_BYTES = 1 << 16
#: A background process can keep the output open after its command exits. Stop reading after this long without output.
QUIET_S = 0.5
_EXIT_POLL_S = 0.2
#: Errors of container runtimes that a retry does not solve.
_PERMANENT_ERRORS = ("no such file or directory", "permission denied")
#: The path in `Cannot connect to the Docker daemon at unix:///run/docker.sock.`, without the final punctuation.
_SOCKET = re.compile(r"unix://(/[^\s;,]*[^\s;,.:])")


def connection_lost(name: str, why: str, *, repeatable: bool) -> HostError:
    """Return the error for a command whose result is unknown. Only HostUnreachable is retried."""
    if repeatable:
        return HostUnreachable(
            f"{name}: the connection was lost: {why}", remedy=f"check that {name} is up, and check the network"
        )
    return HostConnectionLost(
        f"{name}: the connection was lost while a command was running: {why}",
        remedy=f"before you try again, check on {name} whether the command is still running or took effect",
    )


class ProcessTransport:
    """A `machine.Transport` that starts a process for each command. `env` replaces the environment."""

    def __init__(self, name: str, env: Mapping[str, str] | None = None) -> None:
        self._name = name
        self._env = env

    def execute(
        self, argv: Sequence[str], *, stdin: Iterator[bytes], output: CommandOutput, deadline_s: float, repeatable: bool
    ) -> int:
        try:
            process: ChildProcess[bytes] = ChildProcess(
                argv,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                bufsize=0,
                start_new_session=True,
                env=self._env,
            )
        except OSError as err:
            raise HostUnreachable(
                f"{self._name}: cannot start {argv[0]}: {err.strerror}",
                remedy=f"install {argv[0]}, or add its directory to PATH",
            ) from err
        with process:
            try:
                _Pump(process, stdin, output, time.monotonic() + deadline_s).run()
            except TimeoutError as err:
                why = f"the command did not exit within {deadline_s:.0f}s"
                raise connection_lost(self._name, why, repeatable=repeatable) from err
            finally:
                if process.poll() is None:
                    # The process may have just exited, or belong to root through sudo.
                    with contextlib.suppress(ProcessLookupError, PermissionError):
                        os.killpg(process.pid, signal.SIGKILL)
            # Python reports a signal as a negative number, and shells as 128 plus its number.
            return process.returncode if process.returncode >= 0 else 128 - process.returncode

    def with_subsystem[T](self, service: str, talk: Callable[[Stream], T], *, silence_s: float) -> T:
        raise HostLacks(f"{self._name}: {service} needs SSH, but this host is not reached over SSH", remedy="use SSH")

    @property
    def description(self) -> str:
        return self._name

    def close(self) -> None:
        """Do nothing: there is no connection."""


class ContainerTransport(ProcessTransport):
    """Runs commands with `docker exec`. `engine` can also be podman or nerdctl."""

    user = "root"

    def __init__(self, container: str, engine: str = "docker", env: Mapping[str, str] | None = None) -> None:
        super().__init__(container, env)
        self._engine = engine

    @property
    def description(self) -> str:
        return f"{self._engine} exec {self._name}"

    def execute(
        self, argv: Sequence[str], *, stdin: Iterator[bytes], output: CommandOutput, deadline_s: float, repeatable: bool
    ) -> int:
        env = os.environ if self._env is None else self._env
        if shutil.which(self._engine, path=env.get("PATH")) is None:
            raise self._error(f"{self._engine} is not installed on this machine", not_installed=True)
        exec_argv = (self._engine, "exec", "-i", "--user=0", self._name, *argv)
        rc = super().execute(exec_argv, stdin=stdin, output=output, deadline_s=deadline_s, repeatable=repeatable)
        if not output.began:  # the command never started, so any output ("noise") is from the container runtime
            raise self._error(output.noise or f"exit status {rc}")
        return rc

    def _error(self, message: str, *, not_installed: bool = False) -> HostError:
        """Return the error for a command that the container runtime did not start."""
        socket = _SOCKET.search(message)
        socket_is_missing = socket is not None and not exists(Path(socket[1]))
        is_permanent = (
            not_installed or socket_is_missing or any(phrase in message.lower() for phrase in _PERMANENT_ERRORS)
        )
        daemon_unreachable = "connect" in message.lower()
        remedy = f"{self._engine} ps --all --filter name={self._name}"
        if is_permanent or daemon_unreachable:
            remedy = (
                f"set DOCKER_HOST to the daemon of this container (check with `{self._engine} ps`), or pass --ssh\n"
                "to use SSH for all commands: export ORCHESTRATOR_SSH=true"
            )
        kind = HostLacks if is_permanent else HostUnreachable
        return kind(f"container {self._name}: {message.splitlines()[-1][:256]}", remedy=remedy)


class _Pump:
    """Moves a process's input and output in one thread, until the process has exited and its output is quiet."""

    def __init__(
        self,
        process: ChildProcess[bytes],
        stdin: Iterator[bytes],
        output: CommandOutput,
        deadline: float,
        quiet_s: float = QUIET_S,
    ) -> None:
        self._process = process
        self._quiet_s = quiet_s
        self._stdin = stdin
        self._unsent = b""
        self._deadline = deadline
        self._open_outputs: dict[IO[bytes], Callable[[bytes], None]] = {}
        self._selector = selectors.DefaultSelector()
        for stream, reader in ((process.stdout, output.feed_stdout), (process.stderr, output.feed_stderr)):
            assert stream is not None  # noqa: S101  it is a pipe
            self._open_outputs[stream] = reader
            self._selector.register(stream, selectors.EVENT_READ)
        assert process.stdin is not None  # noqa: S101
        os.set_blocking(process.stdin.fileno(), False)
        self._selector.register(process.stdin, selectors.EVENT_WRITE)

    def run(self) -> None:
        """Move all bytes. Raise TimeoutError at the deadline."""
        with self._selector:
            last_output = time.monotonic()
            while self._open_outputs:
                now = time.monotonic()
                if now >= self._deadline:
                    raise TimeoutError
                # Poll before reading, so that output written just before the exit is not missed.
                ended = self._process.poll() is not None
                had_output = self._move_ready_streams(timeout_s=min(_EXIT_POLL_S, self._deadline - now))
                if had_output:
                    last_output = time.monotonic()
                elif ended and time.monotonic() - last_output >= self._quiet_s:
                    break
        try:
            self._process.wait(max(0.1, self._deadline - time.monotonic()))
        except subprocess.TimeoutExpired as err:
            raise TimeoutError from err

    def _move_ready_streams(self, timeout_s: float) -> bool:
        """Move some bytes of each stream that is ready. Return whether there was output."""
        had_output = False
        for key, _ in self._selector.select(timeout_s):
            if key.events == selectors.EVENT_WRITE:
                self._write_stdin(key.fileobj)
            else:
                self._read_output(key.fileobj)
                had_output = True
        return had_output

    def _read_output(self, stream: Any) -> None:
        if chunk := os.read(stream.fileno(), READ_BYTES):
            self._open_outputs[stream](chunk)
        else:
            self._selector.unregister(stream)
            del self._open_outputs[stream]

    def _write_stdin(self, stream: Any) -> None:
        """Write as much input as the pipe accepts. Close the pipe once there is nothing more to send."""
        try:
            self._unsent = self._unsent or next(self._stdin, b"")
            if self._unsent:
                sent_bytes = os.write(stream.fileno(), self._unsent)
                self._unsent = self._unsent[sent_bytes:]
            else:
                self._close_stdin(stream)
        except BlockingIOError:
            pass  # the pipe is full
        except BrokenPipeError:  # the command does not read all of its input
            self._close_stdin(stream)

    def _close_stdin(self, stream: Any) -> None:
        self._selector.unregister(stream)
        stream.close()
