"""Detached commands: each runs once, and continues if the connection breaks or this process exits.

On the host each command has a directory, `/var/lib/orchestrator/RUN/STEP`, with these files:

    argv            the command line
    run             the script that runs the command (`detached_run.sh`)
    environment     a login's variables, until `run` has read them: units do not inherit proxies from /etc/environment
    started         process ID, start time and boot ID of `run`; only the process that creates this file continues
    stdout, stderr  the output
    timed_out       exists if the command was killed after its timeout
    rc              the exit status, written atomically

After a reboot of the host the boot ID in `started` shows that a command without `rc` was interrupted.

A command's state is `absent` (not started), `running`, `ended`, `late` (killed after its timeout) or `vanished`
(stopped without an exit status).
"""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from orchestrator.engine import retry
from orchestrator.engine.clock import Clock
from orchestrator.engine.host import STATE, Completed, Host, check_result, describe_command
from orchestrator.errors import (
    CommandTimedOut,
    CommandVanished,
    FactUnreadable,
    HostError,
    HostUnreachable,
    OrchestratorError,
    Refused,
)
from orchestrator.shell import command_line, script
from orchestrator.transport import commands
from orchestrator.transport.output import CommandOutput

#: How long one request waits on the host for new output.
WATCH_S = 10
#: Timeout of each request, in addition to such waiting.
ASK_S = 30.0
#: The maximum bytes of each stream in one response.
PIECE_BYTES = 1 << 20
#: Standard output that is kept in memory.
KEEP_BYTES = 2 << 20

# Exit statuses of the scripts.
_RC_OTHER_COMMAND = 73
_RC_RUNNING = 76

_TIMED_OUT = "late"


@dataclass(frozen=True, slots=True)
class Unit:
    """The identity of a detached command: a step of a run."""

    run: str
    step: str
    root: str = STATE  # the directory for all runs on the host
    systemd: bool = True  # use a systemd unit if the host has systemd, else a session of its own

    @property
    def directory(self) -> str:
        """The command's directory on the host."""
        return f"{self.root}/{_safe_name(self.run)}/{_safe_name(self.step)}"

    @property
    def name(self) -> str:
        """The name of the systemd unit. Source: systemd.unit(5): at most 255 characters."""
        return f"orchestrator-{_safe_name(self.run)}-{_safe_name(self.step)}"[:240] + ".service"


def _safe_name(text: str) -> str:
    return re.sub(r"[^A-Za-z0-9_.-]", "_", text).lstrip(".-") or "_"


def run_detached(
    host: Host,
    argv: Sequence[str],
    *,
    unit: Unit,
    timeout_s: float,
    clock: Clock,
    on_line: Callable[[str], None] | None = None,
    waiting: Callable[[OrchestratorError, float], None] | None = None,
) -> Completed:
    """Run a command and wait until it exits, over as many connections as necessary.

    If the same command was already started for `unit`, by any process, wait for that one instead. The host kills the
    command `timeout_s` after its start. `on_line` is as for `Host.run`. `waiting` is called after each failure to reach
    the host, with the error and the pause before the next attempt.

    Raises:
        Refused: The unit belongs to a different command.
        CommandTimedOut: The command was killed after its timeout.
        CommandVanished: The command stopped without an exit status. It is not started again.
        HostUnreachable: The host cannot be reached. The command may still run.
    """
    began = clock.now()

    def with_retries(work: Callable[[], Completed], deadline: float) -> Completed:
        try:
            return retry.call(retry.HOST_DOWN, work, clock=clock, deadline=deadline, on_retry=waiting)
        except HostUnreachable as err:
            err.add_note(f"{describe_command(argv)} may still be running on {host.name}; see {unit.directory} there")
            raise

    with_retries(lambda: _start(host, argv, unit, timeout_s), began + timeout_s)
    deadline = clock.now() + timeout_s + commands.KILL_AFTER_S + commands.GRACE_S
    with CommandOutput(on_line=on_line, keep_bytes=KEEP_BYTES) as output:
        stdout_offset = stderr_offset = 0
        while True:
            response = with_retries(partial(_read, host, unit, stdout_offset, stderr_offset), deadline)
            status = _parse(host, unit, response.stdout)
            stdout_offset += len(status.out)
            stderr_offset += len(status.err)
            output.feed_stdout(status.out)
            output.feed_stderr(status.err)
            if status.may_have_more_output:
                continue
            if status.state == "ended":
                return Completed(tuple(argv), status.rc, output.stdout, output.stderr, clock.now() - began)
            if status.state in (_TIMED_OUT, "vanished", "absent") or clock.now() >= deadline:
                raise _no_result_error(host, unit, status.state)


def _no_result_error(host: Host, unit: Unit, state: str) -> HostError:
    """Return the error for a command that was killed, has vanished, or is still running after its timeout."""
    if state == _TIMED_OUT:
        return CommandTimedOut(
            f"{host.name}: the command in {unit.directory} was killed after its timeout",
            remedy=f"read {unit.directory}/stdout and stderr on {host.name}, remove the directory, and try again",
        )
    if state in ("vanished", "absent"):
        reason = "the host went down, or the command was killed" if state == "vanished" else "its files are gone"
        return CommandVanished(
            f"{host.name}: the command in {unit.directory} stopped without an exit status: {reason}",
            remedy=f"read {unit.directory}/stdout and stderr on {host.name} to see how far it got, remove the "
            "directory, and try again",
        )
    return CommandTimedOut(
        f"{host.name}: the command in {unit.directory} is still running after its timeout",
        remedy=f"on {host.name}: systemctl status {unit.name}",
    )


def _identifying_args(argv: Sequence[str]) -> Sequence[str]:
    """Return the arguments after the last `sh -c SCRIPT`, or all of them if there is no script.

    A newer release may resume a run with a changed script, and must still recognize the command.
    """
    for start in reversed(range(len(argv))):
        match argv[start:]:
            case ["sh", "-c", code, *script_args] if "\n" in code:  # a one-liner is the command itself, not a script
                return script_args
            case _:
                pass
    return argv


def _start(host: Host, argv: Sequence[str], unit: Unit, timeout_s: float) -> Completed:
    """Upload the script `run` and start it, unless the same command has already been started."""
    run_args = shlex.join([unit.directory, str(int(timeout_s)), *commands.with_timeout(argv, timeout_s=timeout_s)])
    run_script = f"#!/bin/sh\nset -- {run_args}\n{script(__file__, 'detached_run.sh')}".encode()
    digest = hashlib.sha256(run_script).hexdigest()
    args = [
        unit.directory,
        unit.name,
        shlex.join(argv),  # saved in the file `argv`
        digest,  # detects a script that arrives damaged
        "yes" if unit.systemd else "no",
        shlex.join(_identifying_args(argv)),  # an existing file `argv` must end with these
    ]
    start = command_line(script(__file__, "detached_start.sh"), args)
    done = host.run(start, stdin=run_script, checksummed=True, timeout_s=ASK_S, repeatable=True)
    if done.rc == _RC_OTHER_COMMAND:
        raise Refused(
            f"{host.name}: {unit.directory} belongs to a command other than {describe_command(argv)}",
            remedy=f"see {unit.directory}/argv on {host.name}, and remove the directory if it is not needed",
        )
    if done.rc:
        reason = done.error_text or f"exit status {done.rc}"
        raise HostError(
            f"{host.name}: cannot start {describe_command(argv)}: {reason}",
            remedy=f"on {host.name}: ls -la {unit.directory}; df -h",
        )
    return done


@dataclass(frozen=True, slots=True)
class _CommandStatus:
    """The state of a command (running, ended, late, vanished or absent), and the new bytes of both streams."""

    state: str
    rc: int  # -1 unless the state is `ended`
    out: bytes
    err: bytes

    @property
    def may_have_more_output(self) -> bool:
        return len(self.out) == PIECE_BYTES or len(self.err) == PIECE_BYTES


def _read(
    host: Host,
    unit: Unit,
    stdout_offset: int,
    stderr_offset: int,
    *,
    wait_s: int = WATCH_S,
    max_bytes: int = PIECE_BYTES,
) -> Completed:
    args = [unit.directory, str(stdout_offset), str(stderr_offset), str(max_bytes), str(wait_s)]
    argv = command_line(script(__file__, "detached_read.sh"), args)
    return check_result(host, host.run(argv, timeout_s=ASK_S + wait_s, repeatable=True, private=True))


def _parse(host: Host, unit: Unit, answer: bytes) -> _CommandStatus:
    """Parse the line `STATE RC STDOUT_BYTES STDERR_BYTES`, which is followed by the bytes of both streams."""
    head, _, rest = answer.partition(b"\n")
    try:
        state, rc, stdout_field, stderr_field = head.decode().split()
        stdout_bytes = int(stdout_field)
        stderr_bytes = int(stderr_field)
        if stdout_bytes + stderr_bytes != len(rest):
            raise ValueError(f"{len(rest)} bytes instead of {stdout_bytes} and {stderr_bytes}")
        return _CommandStatus(
            state, int(rc) if state == "ended" else -1, out=rest[:stdout_bytes], err=rest[stdout_bytes:]
        )
    except ValueError as why:
        raise FactUnreadable(
            f"{host.name}: cannot read the state of {unit.directory}: {why}",
            remedy=f"on {host.name}: ls -la {unit.directory}",
        ) from why


def state(host: Host, unit: Unit) -> tuple[str, int]:
    """Return the state of a command (absent, running, ended, late or vanished), and its exit status if it ended."""
    status = _parse(host, unit, _read(host, unit, stdout_offset=0, stderr_offset=0, wait_s=0, max_bytes=0).stdout)
    return status.state, status.rc


def clean(host: Host, unit: Unit) -> None:
    """Remove the files of a command."""
    argv = command_line(script(__file__, "detached_clean.sh"), [unit.directory])
    done = host.run(argv, timeout_s=ASK_S, repeatable=True)
    if done.rc == _RC_RUNNING:
        raise Refused(
            f"{host.name}: the command in {unit.directory} is running", remedy="wait for the command, or stop it"
        )
    check_result(host, done)
