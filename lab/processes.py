"""Commands that exit with the lab, and daemons that outlive it and are identified by more than a PID."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import IO, TYPE_CHECKING, cast

from lab.errors import LabError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

# The kernel kills the command however the lab exits. Source: setpriv(1), util-linux 2.33 and later.
# macOS has nothing like that.
TIED_TO_US = ("setpriv", "--pdeathsig", "KILL", "--") if sys.platform == "linux" else ()
_TAIL_LINES = 15


def run(
    argv: Sequence[str],
    *,
    stdin: str | None = None,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    timeout_s: float | None = None,
) -> str:
    """Run a command that must succeed, and return its standard output.

    Raises:
        LabError: The command failed. The message contains the end of its output.
    """
    done = attempt(argv, stdin=stdin, env=env, cwd=cwd, timeout_s=timeout_s)
    if done.returncode:
        said = "\n".join((done.stderr + done.stdout).strip().splitlines()[-_TAIL_LINES:])
        raise LabError(
            f"`{' '.join(argv[:8])}` ended with {done.returncode}:\n{said}",
            remedy="see the message above; you can also run the command manually",
        )
    return done.stdout


def usable_cores() -> int:
    """Return how many cores this process may run on."""
    cores = os.cpu_count() or 1
    if sys.platform == "linux":
        cores = len(os.sched_getaffinity(0))
    return cores


def attempt(
    argv: Sequence[str],
    *,
    stdin: str | None = None,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    timeout_s: float | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run a command, and return its outcome, whatever it is."""
    try:
        return subprocess.run(
            [*TIED_TO_US, *argv],
            input=stdin,
            stdin=subprocess.DEVNULL if stdin is None else None,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
            env=env,
            cwd=cwd,
            timeout=timeout_s,
        )
    except subprocess.TimeoutExpired as late:
        raise LabError(
            f"`{' '.join(argv[:8])}` did not end within {timeout_s} s",
            remedy="try again; the machine may be overloaded",
        ) from late


def wait_for(what: str, ready: Callable[[], bool], *, timeout_s: float, pause_s: float = 0.2, remedy: str) -> None:
    """Wait until `ready` returns true.

    Raises:
        LabError: it did not within the time.
    """
    deadline = time.monotonic() + timeout_s
    while not ready():
        if time.monotonic() > deadline:
            raise LabError(f"waited {timeout_s:.0f} s for {what}", remedy=remedy)
        time.sleep(pause_s)


@dataclass(frozen=True, slots=True)
class Daemon:
    """A process that the lab starts and leaves running.

    The program starts when its record is written, so no daemon is ever without one. The record names the pid and the
    time of the start: a stranger with a reused pid is never taken for ours.
    """

    name: str
    record: Path
    log: Path

    def start(self, argv: Sequence[str], env: Mapping[str, str] | None = None) -> None:
        """Start it, unless it runs."""
        if self.pid() is not None:
            return
        self.record.parent.mkdir(parents=True, exist_ok=True)
        become = ["sh", "-c", 'read -r _ && exec "$@" < /dev/null', "sh", *argv]
        with self.log.open("ab") as log:
            # Ignored signals stay ignored, so that a full disk, for example, causes an error instead of killing it.
            begun = subprocess.Popen(
                become,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                env=env,
                start_new_session=True,
                restore_signals=False,
            )
        begun.returncode = 0  # it is left running, which Popen would warn of
        with cast("IO[bytes]", begun.stdin) as go_on:
            self.record.write_text(f"{begun.pid} {_start_of(begun.pid)}\n")
            go_on.write(b"\n")

    def pid(self) -> int | None:
        """Return the process id of the running daemon."""
        try:
            pid, _, start = self.record.read_text().strip().partition(" ")
        except FileNotFoundError:
            return None
        return int(pid) if start and _start_of(int(pid)) == start else None

    def stop(self, *, timeout_s: float = 30) -> None:
        """End it, politely first."""
        for sign, retry_timeout_s in ((signal.SIGTERM, timeout_s), (signal.SIGKILL, 5.0)):
            pid = self.pid()
            if pid is None:
                break
            os.kill(pid, sign)
            deadline = time.monotonic() + retry_timeout_s
            while self.pid() is not None and time.monotonic() < deadline:
                time.sleep(0.02)
            with contextlib.suppress(ChildProcessError):  # another process may have started it
                os.waitpid(pid, os.WNOHANG)
        self.record.unlink(missing_ok=True)

    def last_words(self) -> str:
        """Return the end of its log."""
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-_TAIL_LINES:]) if self.log.exists() else ""


def _start_of(pid: int) -> str | None:
    """Return when a living process started, in words that no later process with its pid has."""
    return _start_in_proc(pid) if sys.platform == "linux" else start_by_ps(pid)


def _start_in_proc(pid: int) -> str | None:
    """Return the clock ticks since boot at which a process started, and the boot.

    Source: proc(5), `stat`: the command's name may hold spaces, so fields are counted after its closing bracket.
    """
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except FileNotFoundError, ProcessLookupError:
        return None
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    return None if fields[0] == "Z" else f"{fields[19]} {boot}"


def start_by_ps(pid: int) -> str | None:
    """Return a process's start time, to the second, as ps reports it on Linux and macOS."""
    argv = ["ps", "-o", "stat=,lstart=", "-p", str(pid)]
    env = {**os.environ, "LC_ALL": "C", "TZ": "UTC"}
    said = subprocess.run(argv, capture_output=True, text=True, check=False, env=env).stdout
    state, _, start = said.strip().partition(" ")
    return None if state.startswith("Z") else start.strip() or None
