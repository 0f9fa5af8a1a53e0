"""The journal of one run: a file with one JSON record per line, which makes the run resumable.

`runner.execute` writes each record before the change that the record announces, and `fsync`s it. After a crash at any
point the journal therefore says which steps may have changed something. The records are, by their `kind`:

    plan                               the first record: the whole plan, and who started the run on which cluster
    started                            a step is about to change something; has the facts before the change
    command                            a command ran on a host, or a file was copied; for people only
    noted                              a value that later steps need, such as a baseline; the latest one counts.
                                       The note `superseded` counts until the run is resumed
    finished                           a step reached its goal
    failed, stopped, ended, resumed    the state of the run
    released                           a later run has undone this one

The directory of a run also has a file `lock`. The process that works on the run holds a lock on that file. If the
process is killed, the lock lasts until its child processes have exited. The run's events are in `events.jsonl`; see
`event_log.py`.
"""

from __future__ import annotations

import fcntl
import json
import os
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

import msgspec

from orchestrator.engine.plan import History, Plan, StepFacts, StoredFacts
from orchestrator.errors import (
    BadUsage,
    FactUnreadable,
    Locked,
    OrchestratorError,
    Paused,
    Refused,
    ResumeHint,
    describe_error,
)
from orchestrator.local import child_process
from orchestrator.local.paths import fsync_directory, fsync_file
from orchestrator.messages import suggest

FILE = "journal.jsonl"
LOCK = "lock"
#: Version of the records. Journals of other versions are refused.
FORMAT = 1
#: How long to try to lock a run: `orchestrator runs` holds the lock for an instant to see whether it is free.
LOCK_S = 0.15

#: Kind of the latest such record -> state of the run, if no process works on it. So after `plan` or `resumed`, the run
#: counts as stopped: its process died before it could record why.
STATES = {
    "plan": "stopped",
    "resumed": "stopped",
    "stopped": "stopped",
    "failed": "failed",
    "ended": "finished",
    "released": "released",
}

#: After this long without progress, a run is old: the cluster has been in use, and its confirmation no longer counts.
OLD_AFTER_S = 3600.0
_SUPERSEDED = "superseded"
_ABANDONED = "abandoned"

Record = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Contents:
    """The contents of a journal."""

    run: str  # the run's id
    plan: Plan
    #: Who started the run, on which cluster, with which options; `machine` is where it was started or resumed.
    meta: Mapping[str, Any]
    started: float  # the start of the run, in seconds since the epoch
    history: History  # step id -> facts before this run first applied the step
    done: frozenset[str]  # ids of the finished steps
    #: Step id -> seconds from start to end, of steps that changed something without an interruption.
    durations: Mapping[str, float]
    last: str  # kind of the latest record that is in STATES
    active_at: float = 0.0  # when the run last made progress, stopped or ended
    paused: bool = False  # it stopped on purpose: at a pause, a hold or the end of a maintenance window
    superseded: str = ""  # what has overtaken the run, as last seen; "" if nothing is known
    abandoned: bool = False  # the operator has called it off with `abandon`, after it had stopped

    def is_old(self, now: float) -> bool:
        """Return whether the run was left long ago. If the clock has jumped back, its age is unknown."""
        return abs(now - self.active_at) > OLD_AFTER_S

    @property
    def ended(self) -> bool:
        """Whether there is nothing to resume."""
        return self.last in ("ended", "released")

    @property
    def state(self) -> str:
        """The state of the run: stopped, failed, finished or released. See `locked` for whether it is running."""
        return STATES[self.last]


def read(directory: Path) -> Contents:
    """Read the journal of a run, even if another process is writing it. An incomplete last line is ignored."""
    with _reporting_damage(directory):
        return _parse(records(directory))


def records(directory: Path) -> list[Record]:
    """Return the records of a journal, in their order. Raises the same errors as `read`."""
    try:
        data = (directory / FILE).read_bytes()
    except OSError as err:
        raise BadUsage(
            f"run {directory.name} has no journal: {err.strerror}",
            remedy=f"to list the runs: {suggest.orchestrator('runs')}",
        ) from err
    if b"\n" not in data:
        raise BadUsage(
            f"run {directory.name} stopped before its plan was written; no step was started", remedy="start a new run"
        )
    with _reporting_damage(directory):
        complete_lines = data.split(b"\n")[:-1]
        return [json.loads(line) for line in complete_lines]


@contextmanager
def _reporting_damage(directory: Path) -> Iterator[None]:
    """Turn the errors of damaged records into FactUnreadable."""
    try:
        yield
    except (ValueError, KeyError, IndexError, TypeError) as err:
        raise FactUnreadable(
            f"the journal of run {directory.name} is damaged: {type(err).__name__}: {err}",
            remedy=f"check the cluster with `{suggest.orchestrator('status')}`, and start a new run",
        ) from err


def _parse(records: list[Record]) -> Contents:
    head = records[0]
    if head["format"] != FORMAT:
        raise ValueError(f"its format is {head['format']}, this version reads {FORMAT}")
    last = ""
    history: dict[str, StoredFacts] = {}
    done: set[str] = set()
    began: dict[str, float] = {}
    durations: dict[str, float] = {}
    for record in records:
        kind = record["kind"]
        if kind == "started":
            history.setdefault(record["step"], record["before"])
            began[record["step"]] = record["at"]
        elif kind == "noted":
            history[record["name"]] = record["value"]
        elif kind == "finished":
            done.add(record["step"])
            if record["outcome"] == "changed" and record["step"] in began:
                durations[record["step"]] = record["at"] - began[record["step"]]
        elif kind in STATES:
            last = kind
            if kind == "resumed":
                began.clear()  # an interrupted step gets no duration
        elif kind != "command":
            raise ValueError(f'unknown record "{kind}"')
    plan = Plan.from_json(head["plan"])
    history.pop(_SUPERSEDED, None)
    abandoned = history.pop(_ABANDONED, None) is not None
    latest = next(record for record in reversed(records) if record["kind"] != "noted")
    return Contents(
        run=head["run"],
        plan=plan,
        meta=_current_meta(records),
        started=float(head["at"]),
        history=History(history),
        done=frozenset(done),
        durations=durations,
        last=last,
        active_at=float(latest["at"]),
        paused=latest.get("exit_code") == Paused.exit_code and latest["kind"] == "stopped",
        superseded=_why_superseded(records),
        abandoned=abandoned,
    )


def _why_superseded(records: list[Record]) -> str:
    for record in reversed(records):
        if record["kind"] == "resumed":
            break
        if record["kind"] == "noted" and record["name"] == _SUPERSEDED:
            return str(record["value"]["why"])
    return ""


def _current_meta(records: list[Record]) -> dict[str, Any]:
    """Return the run's metadata, with the machine on which it was last resumed."""
    meta = dict(records[0]["meta"])
    for record in records:
        if record["kind"] == "resumed" and "machine" in record:
            meta["machine"] = record["machine"]
    return meta


def empty(directory: Path) -> bool:
    """Return whether the process died before the plan was on disk, so that no step was started."""
    try:
        return b"\n" not in (directory / FILE).read_bytes()
    except FileNotFoundError:
        return True
    except OSError:
        return False


def write_and_fsync(fd: int, line: bytes) -> None:
    """Write all of `line`, and return when it is on disk."""
    rest = memoryview(line)
    while rest:
        rest = rest[os.write(fd, rest) :]
    fsync_file(fd)


class Journal:
    """An open journal. Thread-safe. A context manager that holds the run's lock, so only one process has it open."""

    run: str  # the run's id
    plan: Plan
    meta: Mapping[str, Any]

    def __init__(self, directory: Path, *, wall: Callable[[], float], write: Callable[[int, bytes], None]) -> None:
        self._directory = directory
        self._wall = wall
        self._write = write
        self._mutex = threading.Lock()
        self._history: dict[str, StoredFacts] = {}
        self._done: set[str] = set()
        self._history_copy: History | None = None  # shared by all readers until the next change
        self._lock = lock(directory)
        try:
            self._fd = os.open(directory / FILE, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError:
            child_process.unlock(self._lock)
            raise

    @classmethod
    def create(
        cls,
        directory: Path,
        run: str,
        plan: Plan,
        *,
        meta: Mapping[str, Any],
        wall: Callable[[], float] = time.time,
        write: Callable[[int, bytes], None] = write_and_fsync,
    ) -> Journal:
        """Create the run's directory, for this user only, and its journal, with the plan as the first record."""
        with _refusing_on_write_error(directory):
            directory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            directory.mkdir(mode=0o700)
            journal = cls(directory, wall=wall, write=write)
        try:
            journal.run = run
            journal.plan = plan
            journal.meta = dict(meta)
            journal.mark("plan", format=FORMAT, run=run, plan=plan.to_json(), meta=dict(meta))
            with _refusing_on_write_error(directory):
                fsync_directory(directory)
                fsync_directory(directory.parent)
        except BaseException:
            journal.close()
            raise
        return journal

    @classmethod
    def open(
        cls,
        directory: Path,
        wall: Callable[[], float] = time.time,
        write: Callable[[int, bytes], None] = write_and_fsync,
    ) -> Journal:
        """Open the journal of a run to resume the run. An incomplete last line is removed."""
        read(directory)  # raises for a missing or damaged journal, before any file is created
        with _refusing_on_write_error(directory):
            journal = cls(directory, wall=wall, write=write)
        try:
            with _refusing_on_write_error(directory):
                journal._remove_incomplete_line()
            contents = read(directory)  # again: another process may have written to it before we got the lock
            journal.run = contents.run
            journal.plan = contents.plan
            journal.meta = contents.meta
            journal._history = dict(contents.history)
            journal._done = set(contents.done)
        except BaseException:
            journal.close()
            raise
        return journal

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the file and unlock the run. Later writes fail."""
        with self._mutex:
            fd = self._fd
            self._fd = -1  # otherwise a late write could reach another file that reuses the descriptor
        os.close(fd)
        child_process.unlock(self._lock)

    @property
    def history(self) -> History:
        """Step id -> facts before this run first applied the step, as decoded from JSON. Do not change it."""
        with self._mutex:
            if self._history_copy is None:
                self._history_copy = History(self._history)
            return self._history_copy

    @property
    def done(self) -> frozenset[str]:
        """Ids of the finished steps."""
        with self._mutex:
            return frozenset(self._done)

    def is_done(self, step: str) -> bool:
        """Return whether a step is finished. Unlike `done`, this copies nothing."""
        with self._mutex:
            return step in self._done

    def started(self, step: str, before: StoredFacts) -> None:
        """Record that a step is about to change something. Only the first facts of each step are kept."""
        with self._mutex:
            if step in self._history:
                return
        record = self.mark("started", step=step, before=dict(before))
        with self._mutex:
            self._history[step] = record["before"]
            self._history_copy = None

    def note(self, name: str, value: StepFacts) -> None:
        """Record a value in `history`. Begin its name with a letter, so that it cannot clash with a step's ID."""
        record = self.mark("noted", name=name, value=msgspec.to_builtins(value))
        with self._mutex:
            self._history[name] = record["value"]
            self._history_copy = None

    def supersede(self, why: str) -> None:
        """Record that the cluster or a later run has overtaken this one. Earlier releases ignore the note."""
        self.mark("noted", name=_SUPERSEDED, value={"why": why})

    def abandon(self) -> None:
        """Record that the run must not be resumed. Earlier releases ignore the note."""
        self.mark("noted", name=_ABANDONED, value={})

    def finished(self, step: str, outcome: str, **details: str) -> None:
        """Record that a step reached its goal; `outcome` is `changed` or `skipped`.

        Reports show `details["result"]`.
        """
        self.mark("finished", step=step, outcome=outcome, **details)
        with self._mutex:
            self._done.add(step)

    def failed(self, err: BaseException, step: str | None = None) -> None:
        """Record that the run failed, and in which step."""
        remedy, code = (err.remedy, err.exit_code) if isinstance(err, OrchestratorError) else ("", 1)
        message = describe_error(err)
        self.mark("failed", step=step, error=type(err).__name__, message=message, remedy=remedy, exit_code=code)

    def command(self, **fields: Any) -> None:
        """Record that a command ran on a host, or that a file was copied.

        A resume does not need this record, so a full disk must not stop the step halfway here.
        """
        with suppress(Refused):
            self.mark("command", **fields)

    def mark(self, kind: str, **fields: Any) -> Record:
        """Write a record to disk. Return the record as decoded from JSON."""
        line = json.dumps({"kind": kind, **fields, "at": self._wall()}, sort_keys=True).encode() + b"\n"
        with self._mutex, _refusing_on_write_error(self._directory):
            size = os.fstat(self._fd).st_size
            try:
                self._write(self._fd, line)
            except OSError:  # the disk may have taken a part of the line, which the next record would continue
                os.ftruncate(self._fd, size)
                raise
        record: Record = json.loads(line)
        return record

    def _remove_incomplete_line(self) -> None:
        data = os.pread(self._fd, os.fstat(self._fd).st_size, 0)
        if data and not data.endswith(b"\n"):
            os.ftruncate(self._fd, data.rfind(b"\n") + 1)
            fsync_file(self._fd)


def locked(directory: Path) -> bool | None:
    """Return whether a process works on the run; None if the lock file cannot be opened."""
    try:
        fd = os.open(directory / LOCK, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return None
    try:
        fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(fd)
    return False


def wait_until_free(directory: Path) -> None:
    """Wait until the child processes of a killed run have exited. Raise Locked if a process works on the run."""
    child_process.unlock(lock(directory))


def lock(directory: Path) -> int:
    """Lock the run, and return the file descriptor. The kernel releases the lock however the process exits."""
    fd = os.open(directory / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    began = time.monotonic()
    while not _try_lock(fd):
        pid = os.pread(fd, 32, 0).decode().strip()
        waited_s = time.monotonic() - began
        # The children of a killed process hold its lock until they exit, so give them time.
        timeout_s = child_process.CHILD_EXIT_TIMEOUT_S if _was_killed(pid) else LOCK_S
        if waited_s >= timeout_s:
            os.close(fd)
            raise Locked(
                f"process {pid or 'unknown'} is still working on run {directory.name}",
                remedy=f"wait for it to finish, or stop it: `kill {pid or 'PID'}`",
            )
        time.sleep(0.01)
    os.ftruncate(fd, 0)
    os.pwrite(fd, f"{os.getpid()}\n".encode(), 0)
    child_process.keep_locked(fd)
    return fd


def _try_lock(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _was_killed(pid: str) -> bool:
    """Return whether the process that locked a run is gone. Its child processes still hold the lock."""
    try:
        os.kill(int(pid), 0)
    except ProcessLookupError:
        return True
    except ValueError, OSError:
        return False
    return False


@contextmanager
def _refusing_on_write_error(directory: Path) -> Iterator[None]:
    """Turn an OSError in the block into Refused: nothing may be changed without a record."""
    try:
        yield
    except OSError as err:
        raise Refused(
            f"cannot write the journal of run {directory.name}: {err.strerror}; no further change was started",
            remedy=ResumeHint(f"free disk space or fix the permissions of {err.filename or directory.parent}"),
        ) from err
