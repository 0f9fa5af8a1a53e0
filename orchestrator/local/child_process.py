"""Start programs on this machine that terminate with this process, even after `kill -9` or an OOM kill.

No process can react to its own SIGKILL. So a watcher shell runs next to each program (`watch_child.sh`). It reads from
a pipe that only this process can write to. The kernel closes the pipe when this process exits, and the watcher then
terminates the program. The program starts only once its watcher knows its ID, so there is no race.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from typing import Any, AnyStr

from orchestrator.shell import script

#: How long the programs of a killed process may take to exit: twice the wait in `watch_child.sh`, plus a margin.
CHILD_EXIT_TIMEOUT_S = 15.0
SHELL = "/bin/sh"
#: Runs shell lines that the user wrote. The first command that fails stops them, as in CI systems.
USER_SCRIPT_ARGV = (SHELL, "-ec")
#: Blocks until a line arrives on the pipe `$0`, then executes the program. If this process has exited, the read fails
#: and the program never starts. Source: fd(4), `/dev/fd`.
_START_GATE_SCRIPT = 'read -r _ < "$0" && exec "$@"'
#: File descriptors of locks. Each watcher inherits them, and so holds the locks until its program has exited.
_lock_fds: set[int] = set()


def own_command(*args: str) -> list[str]:
    """Return the arguments that start an orchestrator command."""
    # Source: Python's `-P` keeps the current directory out of `sys.path`.
    return [sys.executable, "-P", "-m", "orchestrator", *args]


def _start_watcher(signal_name: str) -> subprocess.Popen[bytes]:
    """Start a shell that reads a process ID, and signals that process if stdin closes before a second line arrives."""
    return subprocess.Popen(
        [SHELL, "-c", script(__file__, "watch_child.sh"), "sh", signal_name],
        bufsize=0,
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
        pass_fds=tuple(_lock_fds),
    )


class ChildProcess(subprocess.Popen[AnyStr]):
    """A `subprocess.Popen` that terminates with this process.

    orchestrator's own commands are killed, because they can be resumed from any point, and terminate their children in
    the same way. Other programs and their descendants get SIGTERM, and 5 seconds to clean up.
    """

    def __init__(self, argv: Sequence[str], **popen_options: Any) -> None:
        orchestrator_argv = own_command()
        self._is_orchestrator = list(argv[: len(orchestrator_argv)]) == orchestrator_argv
        self._watcher: subprocess.Popen[bytes] = _start_watcher("KILL" if self._is_orchestrator else "TERM")

        # The child waits at a gate until the watcher has its process ID.
        gate_read_fd, gate_write_fd = os.pipe()
        try:
            executable = shutil.which(argv[0], path=(popen_options.get("env") or os.environ).get("PATH"))
            # A missing program is started directly, so that `subprocess` raises its usual error.
            gate_argv: list[str] = [SHELL, "-c", _START_GATE_SCRIPT, f"/dev/fd/{gate_read_fd}"] if executable else []
            super().__init__([*gate_argv, *argv], pass_fds=(gate_read_fd,), **popen_options)
            self.args = argv  # errors show the command without the gate
            self._notify_watcher(b"%d\n" % self.pid)
            os.write(gate_write_fd, b"start\n")
        except BaseException:
            self._watcher.communicate()  # closes its stdin, and waits for it to exit
            raise
        finally:
            os.close(gate_read_fd)
            os.close(gate_write_fd)

    def _notify_watcher(self, line: bytes) -> None:
        assert self._watcher.stdin is not None  # noqa: S101  it is a pipe
        with contextlib.suppress(BrokenPipeError):  # someone killed the shell
            if not self._watcher.stdin.closed:
                self._watcher.stdin.write(line)

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the program to exit, and stop its watcher."""
        code = super().wait(timeout)
        self._end_watcher()
        return code

    def poll(self) -> int | None:
        """Return the exit code if the program has exited, and stop its watcher."""
        code = super().poll()
        if code is not None:
            self._end_watcher()
        return code

    def stop(self) -> None:
        """Send SIGTERM to the child and, unless it is an orchestrator command, to its descendants."""
        if self._is_orchestrator:
            self.terminate()
        elif self._watcher.stdin:
            self._watcher.stdin.close()  # the watcher then sends the signals, as if this process had exited

    def _end_watcher(self) -> None:
        if self._watcher.returncode is None:
            self._notify_watcher(b"ended\n")
            self._watcher.communicate()


def run(
    argv: Sequence[str],
    *,
    input: Any = None,  # noqa: A002  the names are those of `subprocess.run`
    capture_output: bool = False,
    timeout: float | None = None,
    process_factory: Callable[..., ChildProcess[Any]] = ChildProcess,
    **popen_options: Any,
) -> subprocess.CompletedProcess[Any]:
    """Do the same as `subprocess.run`, with a `ChildProcess`."""
    if input is not None:
        popen_options["stdin"] = subprocess.PIPE
    if capture_output:
        popen_options["stdout"] = popen_options["stderr"] = subprocess.PIPE
    with process_factory(argv, **popen_options) as process:
        try:
            out, err = process.communicate(input, timeout)
        except BaseException:
            process.kill()
            raise
    return subprocess.CompletedProcess(argv, process.returncode, out, err)


def keep_locked(fd: int) -> None:
    """If this process dies, keep this flock(2) held until all children started after this call have exited."""
    # Source: flock(2): the lock belongs to the open file, and is released when all copies of the descriptor are closed.
    _lock_fds.add(fd)


def unlock(fd: int) -> None:
    """Release a lock that was passed to `keep_locked`, and close the file."""
    _lock_fds.discard(fd)
    fcntl.flock(fd, fcntl.LOCK_UN)
    os.close(fd)
