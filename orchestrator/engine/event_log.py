"""The events of a run, in the file `events.jsonl` of its directory. For reports only: nothing is resumed from them."""

from __future__ import annotations

import contextlib
import json
import os
import re
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from orchestrator.engine.clock import Clock
from orchestrator.engine.events import Event, Sink
from orchestrator.engine.json_lines import json_line

FILE = "events.jsonl"
#: Events are dropped once the file has this size. `availability.*` events, which say when a workload goes down and
#: comes back, may fill it to twice the size. Otherwise a report would show outages that never end.
MAX_BYTES = 2 << 20
#: What a step waits for is saved when it changes, and otherwise after this time.
REPEAT_S = 60.0
#: The first release with events did not mark these as `passing`.
_PASSING_IN_OLD_RUNS = ("its turn", "the server's answer")
#: A number or a duration, but not the digits in a name such as `node-1`.
_NUMBER = re.compile(r"(?<![\w-])\d[\d.hms]*")


class _SavedWait(NamedTuple):
    at: float
    reasons: list[tuple[str, object]]  # the subject and the causes of each thing that a step waits for

    def is_repeated_by(self, reasons: list[tuple[str, object]], now: float) -> bool:
        return self.reasons == reasons and now - self.at < REPEAT_S


class EventLog:
    """A sink that saves a run's events, and passes them on. A file that cannot be written must not stop the run.

    Each line is as with `--log-format json`. Events of the level `debug` are left out: the journal has the commands.
    """

    def __init__(self, directory: Path, sink: Sink, clock: Clock) -> None:
        self._path = directory / FILE
        self._sink = sink
        self._clock = clock
        self._mutex = threading.Lock()
        self._last_saved: dict[tuple[str, object], _SavedWait] = {}  # by event name and step ID

    def emit(self, event: Event) -> None:
        """Pass the event on, and save it."""
        self._sink.emit(event)
        if event.level == "debug":
            return
        max_bytes = 2 * MAX_BYTES if event.name.startswith("availability.") else MAX_BYTES
        with self._mutex:
            now = self._clock.wall()
            if not is_wait(event.name) or self._is_new_wait(event, now):
                with contextlib.suppress(OSError, ValueError):
                    _append(self._path, json_line(event, now), max_bytes)

    def _is_new_wait(self, event: Event, now: float) -> bool:
        """Remember what a step is waiting for, and return whether to save it: not if it was within `REPEAT_S`."""
        key = (event.name, event.fields.get("step"))
        reasons = [(wait["subject"], wait.get("causes")) for wait in parse_waits(event.name, event.fields)]
        last = self._last_saved.get(key)
        if last is not None and last.is_repeated_by(reasons, now):
            return False
        self._last_saved[key] = _SavedWait(now, reasons)
        return True


def _append(path: Path, line: str, max_bytes: int) -> None:
    """Append a whole line to a file for this user only, unless that would make it larger than `max_bytes`."""
    data = line.encode()
    fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        size = os.fstat(fd).st_size
        if size + len(data) <= max_bytes and os.write(fd, data) < len(data):
            os.ftruncate(fd, size)
    finally:
        os.close(fd)


def is_wait(name: str) -> bool:
    """Return whether events of this name say what a step is waiting for."""
    return name == "drain.progress" or name.endswith(".waiting")


def parse_waits(name: str, fields: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return what a step is waiting for, according to an event.

    Each item has these keys:

        why            the reason, in words
        kind           for drains, a `WaitKind`, or "" if an earlier release saved the event; otherwise `condition`
        subject        identifies the cause, while the numbers and details in `why` change
        budget         the PDB that blocks evictions, or ""
        pods, count    the pods that wait to be evicted, and their number
        for_s          how long they have waited
        causes         only for drains, and optional: what Kubernetes reports, each as {of: OBJECT, says: MESSAGE}
    """
    if name == "drain.progress":
        return [_drain_wait(group) for group in fields["waiting"] if not _is_passing(group)]
    why = fields["why"]
    return [{"why": why, "kind": "condition", "subject": gist(why), "budget": "", "pods": [], "count": 0, "for_s": 0}]


def _is_passing(group: Mapping[str, Any]) -> bool:
    return bool(group.get("passing")) or group["why"] in _PASSING_IN_OLD_RUNS


def _drain_wait(group: Mapping[str, Any]) -> dict[str, Any]:
    """Complete a drain's report about a group of waiting pods."""
    causes = [f"{cause['of']}: {cause['says']}" for cause in group.get("causes", ())]
    kind = group.get("kind", "")
    subject = group["budget"] or group.get("workload") or (gist(group["why"]) if kind in ("", "retry") else kind)
    return {**group, "why": "; ".join([group["why"], *causes]), "kind": kind, "subject": subject}


def gist(why: str) -> str:
    """Return `# of # ready` for `2 of 3 ready; details`."""
    return _NUMBER.sub("#", why.partition("; ")[0])


def read(directory: Path) -> tuple[dict[str, Any], ...]:
    """Return the saved events of a run; none for runs of versions that saved none."""
    try:
        lines = (directory / FILE).read_bytes().splitlines()
    except OSError:
        return ()
    events = []
    for line in lines:
        with contextlib.suppress(ValueError):  # an incomplete line
            events.append(json.loads(line))
    return tuple(events)
