"""`--detach`: let a run continue after the terminal has closed.

The command runs again as a child in a session of its own, but still with the terminal's streams. So it shows its plan
and asks its questions as usual. Once its run has started, it switches to a file, and the parent exits.
"""

from __future__ import annotations

import fcntl
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import typer

from orchestrator.cli import command_line
from orchestrator.cli.options import Output
from orchestrator.cli.output import OutputClosed, OutputFailed, flush_streams, say, show
from orchestrator.engine import runs
from orchestrator.engine.events import Event, Sink
from orchestrator.features import Holding, run_kind
from orchestrator.local.child_process import own_command
from orchestrator.messages import suggest

#: The variable with the descriptor of the pipe on which the child process reports that its run has started.
_PIPE_VARIABLE = "ORCHESTRATOR_DETACHED"


class _WaitingParent:
    """The child's link to its parent, which exits once a byte arrives on the pipe."""

    pipe_fd: int | None = None  # only set in the child, until it has detached


_parent = _WaitingParent()


def console_log(run: str) -> Path:
    """Return the file with the output of a detached run. It is locked until the run's process has exited."""
    return runs.directory(run) / "console.log"


def run_detached() -> None:
    """Start the child process, and exit once it has started its run or has exited. In the child, just return."""
    if pipe := os.environ.pop(_PIPE_VARIABLE, ""):
        os.set_inheritable(int(pipe), False)  # noqa: FBT003  it has no keywords
        _parent.pipe_fd = int(pipe)
        return
    line = command_line.process.line
    read_fd, write_fd = os.pipe()
    os.set_inheritable(write_fd, True)  # noqa: FBT003  as above
    child = subprocess.Popen(  # noqa: TID251  it has to outlive this process
        own_command(*(line.args if line else ())),
        env={**os.environ, _PIPE_VARIABLE: str(write_fd)},
        start_new_session=True,
        close_fds=False,  # such as that of `--kubeconfig <(…)`
    )
    os.close(write_fd)

    def forward_signal(number: int, _frame: object) -> None:
        with suppress(ProcessLookupError):
            os.killpg(child.pid, number)

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, forward_signal)
    with os.fdopen(read_fd, "rb") as reports:
        has_started = bool(reports.read(1))
    if has_started:
        raise typer.Exit(0)
    code = child.wait()
    raise typer.Exit(code if code >= 0 else 128 - code)  # -N means signal N, which shells report as 128 + N


def detach(run: str, output: Output) -> None:
    """Leave the terminal, if this is the child process and it has not done so yet."""
    pipe_fd = _parent.pipe_fd
    if pipe_fd is None:
        return
    _parent.pipe_fd = None
    log_fd = os.open(console_log(run), os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND, 0o600)
    fcntl.flock(log_fd, fcntl.LOCK_SH)
    _announce(run, output)
    _redirect_streams(log_fd)
    with suppress(OSError):  # the parent was killed
        os.write(pipe_fd, b"\n")
    os.close(log_fd)
    os.close(pipe_fd)


def _announce(run: str, output: Output) -> None:
    """Say how to watch and stop the run."""
    lines = [
        f"Run {run} continues in the background.",
        f"To watch: {suggest.orchestrator('runs follow', run).plain()}",
    ]
    hold = suggest.orchestrator("hold", run).plain()
    stop = f"To stop at the next safe point: kill {os.getpid()}"
    if runs.kind_of(run) == runs.ROLLOUT_KIND:  # killing a scheduled rollout does not stop it: it is started again
        lines += [f"To stop: {hold}", f"Process ID: {os.getpid()}"]
    elif run_kind(runs.kind_of(run)).holding is Holding.NEVER:
        lines.append(stop)
    else:
        lines += [f"To pause between nodes: {hold}", stop]
    document = {"kind": "RunResult", "run": run, "command": runs.kind_of(run), "outcome": "detached"}
    with suppress(OutputClosed, OutputFailed):
        show(output, document, "\n".join(lines))


def _redirect_streams(log_fd: int) -> None:
    flush_streams()
    devnull_fd = os.open(os.devnull, os.O_RDONLY)
    os.dup2(devnull_fd, sys.stdin.fileno())
    os.dup2(log_fd, sys.stdout.fileno())
    os.dup2(log_fd, sys.stderr.fileno())
    os.close(devnull_fd)


class DetachingSink:
    """Detaches when the first wave starts. By then, the run holds the cluster's lock."""

    def __init__(self, sink: Sink, output: Output) -> None:
        self._sink = sink
        self._output = output

    def emit(self, event: Event) -> None:
        """Pass the event on."""
        if event.name == "wave.started":
            try:
                detach(event.fields["run"], self._output)
            except OSError as err:
                say(f"warning: the run stays in the foreground: {err}")
        self._sink.emit(event)
