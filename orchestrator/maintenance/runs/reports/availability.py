"""Derive from a run's events which workloads dropped below their replica count or their PDB. Pure.

The events are named `availability.*`, and stored in `events.jsonl` in the run's directory:

- `started`, `ended`: a process begins or stops recording. A resumed run has several such processes.
- `watched`: a kind was listed, at first or after a gap. The event contains all its current shortages.
- `unwatched`: the watch of a kind broke.
- `below`, `back`: a workload or PDB has too few Ready pods, or has recovered.
- `moving`, `moved`: a drain begins or stops moving a pod.

The drain emits `moving` and `moved`; `AvailabilityRecorder` emits the rest.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from orchestrator.maintenance.runs.reports.moving_pods import MovingPods
from orchestrator.maintenance.runs.reports.schema import RunOutage, RunPeriod, RunShortage

_MOVES = ("availability.moving", "availability.moved")
#: A watch that reconnects to another API server is back sooner than this.
_MIN_OUTAGE_S = 2.0


def availability(events: Iterable[Mapping[str, Any]], started: float = 0.0) -> tuple[RunShortage, ...]:
    """Return what was below its replica count or its PDB, worst first.

    Gaps in the watch do not count: while the API server was down, and while the run was stopped.
    """
    rows = [workload.row(kind, name, started) for (kind, name), workload in _replay(events).workloads.items()]
    return tuple(sorted(rows, key=_worst_first))


def _worst_first(row: RunShortage) -> tuple[bool, bool, float, str, str]:
    predates_run = row.before
    stayed_available = row.lowest > 0
    return predates_run, stayed_available, -row.below_s, row.name, row.kind


def unwatched_s(events: Iterable[Mapping[str, Any]]) -> float | None:
    """Return for how many seconds of a run not everything was watched; None if nothing ever was."""
    timeline = _replay(events)
    return round(timeline.unwatched_s, 3) if timeline.was_watched else None


def api_downtime(events: Iterable[Mapping[str, Any]], started: float) -> list[RunOutage]:
    """Return the periods from a watch that could not reach the API server until the next successful list."""
    periods = []
    down_since: float | None = None
    last_at = 0.0
    for event in events:
        name = event["event"]
        if down_since is None:
            if name == "availability.unwatched" and event.get("api_down"):
                down_since = _time_of(event) - event["silent_s"]  # an API server that hangs is noticed late
        elif name in ("availability.watched", "availability.ended", "availability.started"):
            was_killed = name == "availability.started"  # nothing is known after that process's last event
            periods.append((down_since, last_at if was_killed else _time_of(event)))
            down_since = None
        last_at = _time_of(event)
    if down_since is not None:
        periods.append((down_since, last_at))
    return [
        RunOutage(round(start - started, 3), round(end - start, 3))
        for start, end in periods
        if end - start >= _MIN_OUTAGE_S
    ]


def moved_workloads(events: Iterable[Mapping[str, Any]]) -> list[str]:
    """Return the Deployments whose pods a drain has moved."""
    return sorted({event["deployment"] for event in events if event["event"] == "availability.moving"})


def with_moves_of(
    runs: Iterable[Iterable[Mapping[str, Any]]], recorded: Iterable[Mapping[str, Any]]
) -> list[Mapping[str, Any]]:
    """Add the moves in the events of these runs to the events that another process recorded meanwhile."""
    moves_by_run = [[event for event in run if event["event"] in _MOVES] for run in runs]
    return list(heapq.merge(*moves_by_run, recorded, key=_time_of))


def _time_of(event: Mapping[str, Any]) -> float:
    return datetime.fromisoformat(event["at"]).timestamp()


@dataclass(slots=True)
class _Shortage:
    """A period with fewer Ready pods than desired."""

    lowest: int
    wanted: int
    below_s: float = 0.0


@dataclass(slots=True)
class _DegradedWorkload:
    """A workload or PDB that had fewer Ready pods than desired."""

    budget: str = ""  # the name of the PDB that covers the workload
    is_degraded: bool = False  # as last seen
    #: How many were ready when the run began, if these were too few; None once all were ready.
    ready_at_start: int | None = None
    preexisting: _Shortage | None = None  # the shortage that it already had when the run began
    new: _Shortage | None = None  # the shortage that began or got worse during the run
    #: Which of the two is being timed; None after recovery, and during a gap in the watch.
    current_shortage: _Shortage | None = None
    timed_since: float = 0.0
    counts: tuple[int, int] = (0, 0)  # the Ready and the desired pods since then
    periods: list[tuple[float, float, int, int]] = field(default_factory=list)  # start, end, and the counts

    def record_shortage(self, counts: Mapping[str, Any], at: float) -> None:
        self.stop_timing(at)
        ready = counts["ready"]
        wanted = counts["wanted"]
        no_worse_than_at_start = self.ready_at_start is not None and ready >= self.ready_at_start
        if no_worse_than_at_start:
            self.preexisting = self.preexisting or _Shortage(ready, wanted)
            self.current_shortage = self.preexisting
        else:
            self.new = self.new or _Shortage(ready, wanted)
            self.current_shortage = self.new
        if ready < self.current_shortage.lowest:
            self.current_shortage.lowest = ready
            self.current_shortage.wanted = wanted
        self.is_degraded = True
        self.timed_since = at
        self.counts = (ready, wanted)
        self.budget = counts["budget"] or self.budget

    def stop_timing(self, at: float) -> None:
        if self.current_shortage:
            self.current_shortage.below_s += max(0.0, at - self.timed_since)
            self.periods.append((self.timed_since, at, *self.counts))
        self.current_shortage = None

    def recover(self, at: float) -> None:
        self.stop_timing(at)
        self.is_degraded = False
        self.ready_at_start = None

    def row(self, kind: str, name: str, started: float) -> RunShortage:
        shortage = self.new or self.preexisting or _Shortage(lowest=0, wanted=0)
        return RunShortage(
            kind=kind,
            name=name,
            lowest=shortage.lowest,
            wanted=shortage.wanted,
            below_s=round(shortage.below_s, 3),
            before=self.new is None,
            budget=self.budget,
            periods=[
                RunPeriod(round(start - started, 3), round(end - start, 3), ready, wanted)
                for start, end, ready, wanted in self.periods
                if end > start
            ],
        )


class _Timeline:
    """The state after the events so far."""

    def __init__(self) -> None:
        self.workloads: dict[tuple[str, str], _DegradedWorkload] = {}
        self.was_watched = False  # something was watched
        self.unwatched_s = 0.0
        self.last_event_at = 0.0
        self._gaps_counted_until = 0.0
        self._kinds_never_listed: set[str] = set()  # kinds that this process has not listed yet
        self._kinds_unwatched: set[str] = set()  # kinds whose watch is down

    def apply(self, event: Mapping[str, Any]) -> None:
        at = _time_of(event)
        # The time between two processes counts neither as a gap nor as a shortage: the run was stopped.
        is_new_process = event["event"] == "availability.started"
        if self._kinds_unwatched and not is_new_process:
            self._count_gap(self.last_event_at, at)
        match event["event"]:
            case "availability.started":
                self.stop_timing(self.last_event_at)  # in case the previous process was killed
                self._kinds_never_listed = set(event["kinds"])
                self._kinds_unwatched = set(event["kinds"])
            case "availability.watched":
                self._apply_list(event["kind"], event["below"], at)
            case "availability.unwatched":
                last_sign_of_life = at - event["silent_s"]
                self.stop_timing(last_sign_of_life, event["kind"])
                self._count_gap(last_sign_of_life, at)
                self._kinds_unwatched.add(event["kind"])
            case "availability.below":
                self._find_or_add(event["kind"], event["name"]).record_shortage(event, at)
            case "availability.back":
                if workload := self.workloads.get((event["kind"], event["name"])):
                    workload.recover(at)
            case "availability.ended":
                self.stop_timing(at)
                self._kinds_unwatched = set()
            case _:
                pass
        self.last_event_at = at

    def _count_gap(self, start: float, end: float) -> None:
        """Add a period to `unwatched_s`. The gaps of several kinds overlap, and count only once."""
        uncounted_from = max(start, self._gaps_counted_until)
        self.unwatched_s += max(0.0, end - uncounted_from)
        self._gaps_counted_until = end

    def stop_timing(self, at: float, kind: str = "") -> None:
        """Stop the timers of one kind, or of all kinds."""
        for (workload_kind, _), workload in self.workloads.items():
            if kind in ("", workload_kind):
                workload.stop_timing(at)

    def _apply_list(self, kind: str, below: Iterable[Mapping[str, Any]], at: float) -> None:
        """Apply a complete list of shortages. Anything that is not in it has recovered."""
        self.was_watched = True
        listed = {counts["name"]: counts for counts in below}
        for (workload_kind, name), workload in self.workloads.items():
            if workload_kind == kind and name not in listed:
                workload.recover(at)
        for name, counts in listed.items():
            workload = self._find_or_add(kind, name)
            is_first_list = kind in self._kinds_never_listed
            # After a resume, a shortage that the earlier process saw begin still counts as the run's.
            predates_run = is_first_list and not workload.is_degraded
            if predates_run:
                workload.ready_at_start = counts["ready"]
            workload.record_shortage(counts, at)
        self._kinds_never_listed.discard(kind)
        self._kinds_unwatched.discard(kind)

    def _find_or_add(self, kind: str, name: str) -> _DegradedWorkload:
        return self.workloads.setdefault((kind, name), _DegradedWorkload())


def _replay(events: Iterable[Mapping[str, Any]]) -> _Timeline:
    timeline = _Timeline()
    moving_pods = MovingPods()
    for event in events:
        for corrected in moving_pods.correct(event):
            timeline.apply(corrected)
    timeline.stop_timing(timeline.last_event_at)
    return timeline
