"""The option `--metrics-file` of `status`, `play`, `schedule install`, `drain` and `upgrade apply`."""

from __future__ import annotations

import shlex
import tempfile
from pathlib import Path
from typing import Annotated

import typer

from orchestrator.errors import BadUsage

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
        problem = "" if path.is_file() or not path.exists() else "not a regular file"
    except OSError as err:
        problem = err.strerror or str(err)
    if problem:
        raise BadUsage(
            f'invalid {flag} "{path}": {problem}',
            remedy=f"use a file in a directory that you can write to; check `ls -ld {shlex.quote(str(path.parent))}`",
        )


def series_in(text: str) -> set[str]:
    """Return the series in the text of a metrics file: `up{job="a"}` for the line `up{job="a"} 1`."""
    return {line.rpartition(" ")[0] for line in text.split("\n") if line and not line.startswith("#")}
