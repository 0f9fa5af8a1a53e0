"""Derive from a run's events which workloads dropped below their replica count or their PDB. Pure.

`runs.recorder` emits them, and `events.jsonl` in the directory of the run has them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from orchestrator.maintenance.reports.schema import RunShortage


def availability(events: Iterable[Mapping[str, Any]]) -> tuple[RunShortage, ...]:
    """Return what was below its replica count or its PDB, worst first.

    Gaps in the watch do not count: while the API server was down, and while the run was stopped.
    """
    rows = [subject.row(*key) for key, subject in _followed(events).subjects.items()]
    return tuple(sorted(rows, key=lambda row: (row.before, row.lowest > 0, -row.below_s, row.name, row.kind)))


def unwatched_s(events: Iterable[Mapping[str, Any]]) -> float | None:
    """Return for how many seconds of a run not everything was watched; None if nothing ever was."""
    seen = _followed(events)
    return round(seen.unwatched_s, 3) if seen.ever else None


@dataclass(slots=True)
class _Period:
    """A period with fewer Ready pods than desired."""

    lowest: int
    wanted: int
    below_s: float = 0.0


@dataclass(slots=True)
class _Subject:
    """A workload or PDB that had fewer Ready pods than desired."""

    budget: str = ""
    below: bool = False  # it still is, as far as is known
    #: How many were ready when the run began, if these were too few; None once all were ready.
    at_first: int | None = None
    #: The shortage from before the run (True), and the one that began during the run (False).
    periods: dict[bool, _Period] = field(default_factory=dict)
    now: _Period | None = None  # the current period; None during a gap in the watch
    since: float = 0.0

    def see(self, numbers: Mapping[str, Any], at: float) -> None:
        self.pause(at)
        ready, wanted = numbers["ready"], numbers["wanted"]
        before = self.at_first is not None and ready >= self.at_first
        self.now = self.periods.setdefault(before, _Period(ready, wanted))
        if ready < self.now.lowest:
            self.now.lowest, self.now.wanted = ready, wanted
        self.below, self.since, self.budget = True, at, numbers["budget"] or self.budget

    def pause(self, at: float) -> None:
        if self.now:
            self.now.below_s += max(0.0, at - self.since)
        self.now = None

    def recover(self, at: float) -> None:
        self.pause(at)
        self.below, self.at_first = False, None

    def row(self, kind: str, name: str) -> RunShortage:
        before = False not in self.periods
        period = self.periods[before]
        return RunShortage(
            kind=kind,
            name=name,
            lowest=period.lowest,
            wanted=period.wanted,
            below_s=round(period.below_s, 3),
            before=before,
            budget=self.budget,
        )


class _Followed:
    """The state after the events so far."""

    def __init__(self) -> None:
        self.subjects: dict[tuple[str, str], _Subject] = {}
        self.ever = False  # something was watched
        self.unwatched_s = 0.0
        self.at = 0.0  # the time of the last event
        self._unseen: set[str] = set()
        self._unwatched: set[str] = set()

    def follow(self, event: Mapping[str, Any]) -> None:
        at = datetime.fromisoformat(event["at"]).timestamp()
        if event["event"] == "availability.started":  # the previous process was killed, or exited
            self.pause(self.at)
            self._unseen, self._unwatched = set(event["kinds"]), set(event["kinds"])
        elif self._unwatched:
            self.unwatched_s += max(0.0, at - self.at)
        self.at = at
        match event["event"]:
            case "availability.watched":
                self._watched(event["kind"], event["below"], at)
            case "availability.unwatched":
                self.pause(at - event["silent_s"], event["kind"])
                self._unwatched.add(event["kind"])
            case "availability.below":
                self._subject(event["kind"], event["name"]).see(event, at)
            case "availability.back":
                if subject := self.subjects.get((event["kind"], event["name"])):
                    subject.recover(at)
            case "availability.ended":
                self.pause(at)
                self._unwatched = set()
            case _:
                pass

    def pause(self, at: float, kind: str = "") -> None:
        """Stop the timers of one kind, or of all kinds."""
        for (each, _), subject in self.subjects.items():
            if kind in ("", each):
                subject.pause(at)

    def _watched(self, kind: str, below: Iterable[Mapping[str, Any]], at: float) -> None:
        """Apply a complete list of shortages. Anything that is not in it has recovered."""
        self.ever = True
        listed = {each["name"]: each for each in below}
        for (each, name), subject in self.subjects.items():
            if each == kind and name not in listed:
                subject.recover(at)
        for name, numbers in listed.items():
            subject = self._subject(kind, name)
            if kind in self._unseen and not subject.below:
                subject.at_first = numbers["ready"]
            subject.see(numbers, at)
        self._unseen.discard(kind)
        self._unwatched.discard(kind)

    def _subject(self, kind: str, name: str) -> _Subject:
        return self.subjects.setdefault((kind, name), _Subject())


def _with_moving_pods(events: Iterable[Mapping[str, Any]]) -> Iterator[Mapping[str, Any]]:
    """Add the pods that still serve although they have left their ReplicaSets: their Deployments do not count them."""
    moving: dict[str, str] = {}  # pod -> its Deployment
    replaced: set[str] = set()  # moving pods whose replacements serve, which their Deployments may not report yet
    low: dict[str, Mapping[str, Any]] = {}  # Deployment -> its own numbers, while these are too low
    for event in events:
        changed = ""  # the Deployment whose number of serving pods may have changed
        match event:
            case {"event": "availability.moving", "pod": pod, "deployment": changed}:
                moving[pod] = changed
            case {"event": "availability.moved", "pod": pod, "replaced": True} if moving.get(pod) in low:
                replaced.add(pod)
            case {"event": "availability.moved", "pod": pod} if pod not in replaced:
                changed = moving.pop(pod, "")
            case {"event": "availability.below", "kind": "Deployment", "name": changed}:
                if event["ready"] > low.get(changed, event)["ready"]:  # it reports a replacement
                    moving.pop(next((pod for pod in replaced if moving.get(pod) == changed), ""), None)
                low[changed] = event
            case {"event": "availability.back", "kind": "Deployment", "name": name}:
                low.pop(name, None)
                moving = {pod: of for pod, of in moving.items() if of != name or pod not in replaced}
            case _:
                pass
        if event is not low.get(changed):
            yield event
        if changed in low:
            ready = low[changed]["ready"] + sum(name == changed for name in moving.values())
            back = {"event": "availability.back"} if ready >= low[changed]["wanted"] else {}
            yield {**low[changed], "at": event["at"], "ready": ready, **back}


def _followed(events: Iterable[Mapping[str, Any]]) -> _Followed:
    seen = _Followed()
    for event in _with_moving_pods(events):
        seen.follow(event)
    seen.pause(seen.at)
    return seen
