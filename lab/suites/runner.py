"""Run one suite, and turn pytest's report into a result."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING
from xml.etree import ElementTree as ET

from lab.errors import LabError
from lab.processes import TIED_TO_US
from lab.suites.results import Result

if TYPE_CHECKING:
    from pathlib import Path

    from lab.suites.catalog import Suite

#: The property of a test in pytest's report that names a failed check.
FAILED_CHECK = "failed check"
#: Source: pytest, "Exit codes". An error during collection has this code too, and counts as a failure.
_INTERRUPTED = 2
#: These change which tests run, or on what. Only the suite may set them.
_SELECTING_VARIABLES = ("PYTEST_ADDOPTS", "LAB_VERSION", "MATRICES")


def run_suite(suite: Suite, clone: Path, commit: str, log: Path) -> Result:
    """Run the suite in a prepared checkout. Its output goes to stdout and to the log.

    Raises:
        KeyboardInterrupt: After Ctrl-C, once pytest has removed its clusters.
        LabError: pytest was killed, or interrupted before any test failed, so there is no result.
    """
    report = log.with_suffix(".xml")
    report.unlink(missing_ok=True)
    argv = [str(clone / ".venv/bin/pytest"), "--verbose", f"--junitxml={report}", *suite.arguments]
    environment = {name: value for name, value in os.environ.items() if name not in _SELECTING_VARIABLES}
    started = time.monotonic()
    exit_code = _tee(argv, clone, {**environment, **suite.environment}, log)
    unfinished = LabError(f"pytest did not finish the suite {suite.name}", remedy=f"see {log}")
    if exit_code < 0 or not report.exists():
        raise unfinished
    tests, failures = _read_report(report)
    if exit_code == _INTERRUPTED and not failures:
        raise unfinished
    return Result(
        outcome="passed" if exit_code == 0 and not failures else "failed",
        commit=commit,
        finished=datetime.now(UTC).replace(microsecond=0),
        duration_s=round(time.monotonic() - started),
        tests=tests,
        failures=failures,
    )


def _tee(argv: list[str], cwd: Path, environment: dict[str, str], log: Path) -> int:
    """Run a command to its end, and copy its output. Ctrl-C reaches the command through the terminal."""
    interrupts: list[int] = []
    previous_handler = signal.signal(signal.SIGINT, lambda number, _frame: interrupts.append(number))
    try:
        with (
            log.open("wb", buffering=0) as file,
            subprocess.Popen(
                [*TIED_TO_US, *argv], cwd=cwd, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
            ) as process,
        ):
            for line in process.stdout or ():
                file.write(line)
                print(line.decode(errors="replace"), end="", file=sys.stdout, flush=True)
    finally:
        signal.signal(signal.SIGINT, previous_handler)
    if interrupts:
        raise KeyboardInterrupt
    return process.returncode


def _read_report(report: Path) -> tuple[int, tuple[str, ...]]:
    """Return the number of tests, and the names of those that did not pass. A skipped test has not passed."""
    cases = list(ET.parse(report).iter("testcase"))  # noqa: S314  pytest has just written it
    failed = [case for case in cases if any(child.tag in ("failure", "error", "skipped") for child in case)]
    return len(cases), tuple(dict.fromkeys(map(_describe, failed)))


def _describe(case: ET.Element) -> str:
    """Return a test's name and, for a stage of a journey, the checks that failed. Messages may contain local paths."""
    name = "::".join(filter(None, (case.get("classname"), case.get("name"))))
    checks = [each.attrib["value"] for each in case.iter("property") if each.get("name") == FAILED_CHECK]
    return f"{name}: {', '.join(checks)}" if checks else name
