"""Report a command's result to GitHub Actions: the error as an annotation, and the report of the run as a job summary.

Source: actions/runner. `ActionCommand.cs` has the escaping, `ScriptHandler.cs` also reads commands from stderr, and
`FileCommandManager.cs` rejects summaries of more than 1 MiB.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Callable
from pathlib import Path

from orchestrator.cli.output import warn
from orchestrator.engine import runs
from orchestrator.errors import Interrupted, Paused
from orchestrator.messages import suggest
from orchestrator.messages.text import printable_text, without_passwords
lazy from orchestrator.maintenance.runs.reports.saved import save

#: The variable with the summary's path. Nothing is reported without it.
SUMMARY = "GITHUB_STEP_SUMMARY"
MAX_BYTES = 1 << 20


def report_exit(run: str, exit_code: int, error: str) -> None:
    """Report the result of a command. `run` is "" if no run began, and `error` if nothing went wrong."""
    if error and exit_code not in (Interrupted.exit_code, Paused.exit_code):
        annotate(error)
    playbook_run, _ = runs.playbook_step()
    if run and not playbook_run:  # a playbook's report includes the runs of its commands
        _add_run_report(run)


def _add_run_report(run: str) -> None:
    show_run = suggest.orchestrator("runs show", run)
    report_path = save(run)
    if not report_path:
        warn(f"warning: cannot save the report for {SUMMARY}. To read it: {show_run}")
        return
    add_summary(
        Path(report_path).read_bytes(),
        on_too_large=lambda: warn(f"warning: the report does not fit in {SUMMARY}. To read it: {show_run}"),
    )


def annotate(error: str) -> None:
    """Show an error as an annotation."""
    with contextlib.suppress(OSError, ValueError):  # stderr is closed
        sys.stderr.write(f"::error title=orchestrator::{escaped(without_passwords(printable_text(error)))}\n")


def escaped(text: str) -> str:
    """Return text as the message of a workflow command."""
    return text.replace("%", "%25").replace("\r", "%0D").replace("\n", "%0A")


def add_summary(report: bytes, *, on_too_large: Callable[[], None] | None = None) -> None:
    """Add a report to the summary, unless the summary would be too large."""
    addition = report + b"\n"
    try:
        with Path(os.environ[SUMMARY]).open("ab") as file:
            if file.tell() + len(addition) <= MAX_BYTES:
                file.write(addition)
            elif on_too_large:
                on_too_large()
    except OSError as err:
        warn(f"warning: cannot write {SUMMARY}: {err.strerror}")
