"""Derive from a run's events which workloads dropped below their replica count or their PDB. Pure.

`AvailabilityRecorder` emits the events, which are stored in `events.jsonl` in the run's directory.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from orchestrator.maintenance.reports.schema import RunShortage


def availability(events: Iterable[Mapping[str, Any]]) -> tuple[RunShortage, ...]:
    """Return what was below its replica count or its PDB, worst first.

    Gaps in the watch do not count: while the API server was down, and while the run was stopped.
    """
    rows = [subject.row(kind, name) for (kind, name), subject in _replay(events).subjects.items()]
    return tuple(sorted(rows, key=_worst_first))


def _worst_first(row: RunShortage) -> tuple[bool, bool, float, str, str]:
    predates_run = row.before
    stayed_available = row.lowest > 0
    return predates_run, stayed_available, -row.below_s, row.name, row.kind


def unwatched_s(events: Iterable[Mapping[str, Any]]) -> float | None:
    """Return for how many seconds of a run not everything was watched; None if nothing ever was."""
    timeline = _replay(events)
    return round(timeline.unwatched_s, 3) if timeline.was_watched else None


@dataclass(slots=True)
class _Period:
    """A period with fewer Ready pods than desired."""

    lowest: int
    wanted: int
    below_s: float = 0.0


@dataclass(slots=True)
class _Subject:
    """A workload or PDB that had fewer Ready pods than desired."""

    budget: str = ""  # the name of the PDB that covers the workload
    below: bool = False  # it still is, as far as is known
    #: How many were ready when the run began, if these were too few; None once all were ready.
    ready_at_start: int | None = None
    existing: _Period | None = None  # the shortage that it already had when the run began
    new: _Period | None = None  # the shortage that began or got worse during the run
    #: Which of the two is being timed; None after recovery, and during a gap in the watch.
    current: _Period | None = None
    since: float = 0.0  # when the timer of `current` last started

    def record_shortage(self, numbers: Mapping[str, Any], at: float) -> None:
        self.pause(at)
        ready = numbers["ready"]
        wanted = numbers["wanted"]
        if self.ready_at_start is not None and ready >= self.ready_at_start:
            self.existing = self.existing or _Period(ready, wanted)
            self.current = self.existing
        else:
            self.new = self.new or _Period(ready, wanted)
            self.current = self.new
        if ready < self.current.lowest:
            self.current.lowest = ready
            self.current.wanted = wanted
        self.below = True
        self.since = at
        self.budget = numbers["budget"] or self.budget

    def pause(self, at: float) -> None:
        if self.current:
            self.current.below_s += max(0.0, at - self.since)
        self.current = None

    def recover(self, at: float) -> None:
        self.pause(at)
        self.below = False
        self.ready_at_start = None

    def row(self, kind: str, name: str) -> RunShortage:
        period = self.new or self.existing or _Period(lowest=0, wanted=0)
        return RunShortage(
            kind=kind,
            name=name,
            lowest=period.lowest,
            wanted=period.wanted,
            below_s=round(period.below_s, 3),
            before=self.new is None,
            budget=self.budget,
        )


class _Timeline:
    """The state after the events so far."""

    def __init__(self) -> None:
        self.subjects: dict[tuple[str, str], _Subject] = {}
        self.was_watched = False  # something was watched
        self.unwatched_s = 0.0
        self.at = 0.0  # the time of the last event
        self._never_listed: set[str] = set()  # kinds that this process has not listed yet
        self._unwatched: set[str] = set()  # kinds whose watch is down

    def apply(self, event: Mapping[str, Any]) -> None:
        at = datetime.fromisoformat(event["at"]).timestamp()
        if event["event"] == "availability.started":  # the previous process was killed, or exited
            self.pause(self.at)
            self._never_listed = set(event["kinds"])
            self._unwatched = set(event["kinds"])
        elif self._unwatched:
            self.unwatched_s += max(0.0, at - self.at)
        self.at = at
        match event["event"]:
            case "availability.watched":
                self._apply_list(event["kind"], event["below"], at)
            case "availability.unwatched":
                # The watch had been silent for `silent_s` before the gap was noticed.
                self.pause(at - event["silent_s"], event["kind"])
                self._unwatched.add(event["kind"])
            case "availability.below":
                self._subject(event["kind"], event["name"]).record_shortage(event, at)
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
        for (subject_kind, _), subject in self.subjects.items():
            if kind in ("", subject_kind):
                subject.pause(at)

    def _apply_list(self, kind: str, below: Iterable[Mapping[str, Any]], at: float) -> None:
        """Apply a complete list of shortages. Anything that is not in it has recovered."""
        self.was_watched = True
        listed = {numbers["name"]: numbers for numbers in below}
        for (subject_kind, name), subject in self.subjects.items():
            if subject_kind == kind and name not in listed:
                subject.recover(at)
        for name, numbers in listed.items():
            subject = self._subject(kind, name)
            if kind in self._never_listed and not subject.below:
                subject.ready_at_start = numbers["ready"]
            subject.record_shortage(numbers, at)
        self._never_listed.discard(kind)
        self._unwatched.discard(kind)

    def _subject(self, kind: str, name: str) -> _Subject:
        return self.subjects.setdefault((kind, name), _Subject())


class _MovingPods:
    """Corrects the Ready counts of Deployments for the pods that a drain is moving.

    Such a pod is detached from its ReplicaSet until its replacement is Ready. It still serves, but its Deployment no
    longer counts it.
    """

    def __init__(self) -> None:
        self._deployment_of: dict[str, str] = {}  # by moving pod
        self._replaced: set[str] = set()  # pods whose replacements serve, which their Deployments may not report yet
        self._shortages: dict[str, Mapping[str, Any]] = {}  # Deployment -> its last `below` event, until it recovers

    def correct(self, event: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
        """Yield the events to use instead of this one."""
        deployment = self._track(event)
        shortage = self._shortages.get(deployment)
        if event is not shortage:  # a Deployment's `below` event is only yielded in its corrected form
            yield event
        if shortage:
            moving_pods = list(self._deployment_of.values()).count(deployment)
            ready = shortage["ready"] + moving_pods
            corrected = {**shortage, "at": event["at"], "ready": ready}
            if ready >= shortage["wanted"]:
                corrected["event"] = "availability.back"
            yield corrected

    def _track(self, event: Mapping[str, Any]) -> str:
        """Apply an event. Return the Deployment whose number of serving pods may have changed, or ""."""
        match event:
            case {"event": "availability.moving", "pod": pod, "deployment": str(deployment)}:
                self._deployment_of[pod] = deployment
                return deployment
            case {"event": "availability.moved", "pod": pod}:
                if event.get("replaced") and self._deployment_of.get(pod) in self._shortages:
                    self._replaced.add(pod)  # keep counting it until the Deployment reports the replacement
                elif pod not in self._replaced:
                    return self._deployment_of.pop(pod, "")
            case {"event": "availability.below", "kind": "Deployment", "name": str(deployment)}:
                previous = self._shortages.get(deployment)
                replaced = self._replaced_pods(deployment)
                if replaced and previous and event["ready"] > previous["ready"]:  # it now counts one replacement
                    del self._deployment_of[replaced[0]]
                self._shortages[deployment] = event
                return deployment
            case {"event": "availability.back", "kind": "Deployment", "name": str(deployment)}:
                self._shortages.pop(deployment, None)
                for pod in self._replaced_pods(deployment):
                    del self._deployment_of[pod]
            case _:
                pass
        return ""

    def _replaced_pods(self, deployment: str) -> list[str]:
        return [pod for pod in self._replaced if self._deployment_of.get(pod) == deployment]


def _replay(events: Iterable[Mapping[str, Any]]) -> _Timeline:
    timeline = _Timeline()
    moving_pods = _MovingPods()
    for event in events:
        for corrected in moving_pods.correct(event):
            timeline.apply(corrected)
    timeline.pause(timeline.at)
    return timeline
