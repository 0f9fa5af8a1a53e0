"""The option `--metrics-file` of all commands except `etcd backup` and `etcd drill`."""

from __future__ import annotations

import contextlib
import fcntl
import os
import shlex
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

import typer

from orchestrator.errors import BadUsage
from orchestrator.local.paths import exists, is_file

_LOCK_TIMEOUT_S = 5.0
_LOCK_POLL_S = 0.01

#: Unlike `options.MetricsFile`, which backups use, it has no `envvar`. With one, it would get its default from the key
#: `metrics-file` of the settings file, which is meant for backups only.
MetricsFile = Annotated[
    Path | None,
    typer.Option(
        "--metrics-file", metavar="FILE", help="Write metrics for node_exporter's textfile collector (*.prom)."
    ),
]


def check_output_file(path: Path, flag: str = "--metrics-file") -> None:
    """Reject a path that cannot be written, before the command starts.

    Special files are rejected too: the file is written by a rename, which would replace /dev/null.
    """
    try:
        tempfile.TemporaryFile(dir=path.parent).close()
        problem = "" if is_file(path) or not exists(path) else "not a regular file"
    except OSError as err:
        problem = err.strerror or str(err)
    if problem:
        raise BadUsage(
            f'invalid {flag} "{path}": {problem}',
            remedy=f"use a file in a directory that you can write to; check `ls -ld {shlex.quote(str(path.parent))}`",
        )


@contextlib.contextmanager
def locked_for_update(path: Path) -> Iterator[None]:
    """Make commands that share a metrics file take turns. If the lock is unavailable, continue without it."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):
            directory_fd = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)  # each update replaces the file itself
            stack.callback(os.close, directory_fd)
            _wait_for_lock(directory_fd)
        yield


def _wait_for_lock(fd: int) -> None:
    deadline = time.monotonic() + _LOCK_TIMEOUT_S
    while time.monotonic() < deadline:
        with contextlib.suppress(BlockingIOError):
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        time.sleep(_LOCK_POLL_S)


def series_in(text: str) -> set[str]:
    """Return the series in the text of a metrics file: `up{job="a"}` for the line `up{job="a"} 1`."""
    return {line.rpartition(" ")[0] for line in text.split("\n") if line and not line.startswith("#")}
