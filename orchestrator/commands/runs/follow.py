"""Show the output of a run that another process or a Job carries out.

A run that was started with `--detach` writes its output to a log file. For any other local run, the progress is
rebuilt from its recorded events.
"""

from __future__ import annotations

import codecs
import fcntl
import sys
import time
from pathlib import Path
from typing import BinaryIO

from orchestrator.cli.detach import console_log
from orchestrator.cli.output import say, write
from orchestrator.cluster.connection import Connection
from orchestrator.engine import event_log, journal, runs
from orchestrator.engine.events import Event
from orchestrator.local.paths import exists
from orchestrator.maintenance.automation.in_cluster.jobs import Jobs
from orchestrator.maintenance.runs.reports import formatting, report
from orchestrator.messages import suggest
from orchestrator.output.console import Lines
from orchestrator.output.text import terminal_width, wrap_long_lines

_LOG_POLL_S = 0.2
_EVENTS_POLL_S = 1.0
#: The exit code for a run whose process was killed.
_KILLED = 130


def follow_run(run: str) -> int:
    """Show a run of this machine from its start until it ends. Return its exit code."""
    directory = runs.directory(run)
    log = console_log(run)
    resumed_at = max((each["at"] for each in journal.records(directory) if each["kind"] == "resumed"), default=0.0)
    if exists(log) and log.stat().st_mtime >= resumed_at:  # an older log belongs to an earlier attempt
        _follow_log(log)
    else:
        _follow_events(directory)
    details = report.load(run)
    if details.exit_code is None:
        say(f"The process of run {run} was killed. To continue: {suggest.orchestrator('resume', run).plain()}")
        return _KILLED
    say(f"Run {run} {formatting.state(details.state, run)}. Report: {suggest.orchestrator('runs show', run)}")
    return details.exit_code


def _follow_log(path: Path) -> None:
    """Show the log of a detached run, whose process keeps the file locked until it exits."""
    decode = codecs.getincrementaldecoder("utf-8")(errors="replace").decode
    with path.open("rb") as log:
        while True:
            has_ended = _try_lock(log)  # before reading, so that the last lines are not missed
            write(wrap_long_lines(decode(log.read()), terminal_width()))
            if has_ended:
                return
            time.sleep(_LOG_POLL_S)


def _try_lock(log: BinaryIO) -> bool:
    try:
        fcntl.flock(log, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _follow_events(directory: Path) -> None:
    """Show the progress of a run that was not detached, whose output goes elsewhere."""
    sink = Lines(sys.stdout)
    shown_count = 0
    while True:
        has_ended = not journal.locked(directory)
        events = event_log.read(directory)
        for fields in events[shown_count:]:
            sink.emit(Event(fields["event"], fields, fields["level"]))
        shown_count = len(events)
        if has_ended:
            return
        time.sleep(_EVENTS_POLL_S)


def follow_job(cluster: Connection, namespace: str, name: str) -> int:
    """Show the output of a Job's pods until it ends. Return the exit code of its run."""
    result = Jobs(cluster, namespace).follow(name, lambda line: write(f"{line}\n"), stopped=lambda: False)
    if result and result.why:
        say(f"Job {namespace}/{name} failed: {result.why}")
    return result.exit_code if result else _KILLED
