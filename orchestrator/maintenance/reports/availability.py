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
    rows = [workload.row(kind, name) for (kind, name), workload in _replay(events).workloads.items()]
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
class _Shortage:
    """A period with fewer Ready pods than desired."""

    lowest: int
    wanted: int
    below_s: float = 0.0


@dataclass(slots=True)
class _DegradedWorkload:
    """A workload or PDB that had fewer Ready pods than desired."""

    budget: str = ""  # the name of the PDB that covers the workload
    below: bool = False  # it still is, as far as is known
    #: How many were ready when the run began, if these were too few; None once all were ready.
    ready_at_start: int | None = None
    preexisting: _Shortage | None = None  # the shortage that it already had when the run began
    new: _Shortage | None = None  # the shortage that began or got worse during the run
    #: Which of the two is being timed; None after recovery, and during a gap in the watch.
    timed: _Shortage | None = None
    timed_since: float = 0.0

    def record_shortage(self, counts: Mapping[str, Any], at: float) -> None:
        self.stop_timing(at)
        ready = counts["ready"]
        wanted = counts["wanted"]
        if self.ready_at_start is not None and ready >= self.ready_at_start:
            self.preexisting = self.preexisting or _Shortage(ready, wanted)
            self.timed = self.preexisting
        else:
            self.new = self.new or _Shortage(ready, wanted)
            self.timed = self.new
        if ready < self.timed.lowest:
            self.timed.lowest = ready
            self.timed.wanted = wanted
        self.below = True
        self.timed_since = at
        self.budget = counts["budget"] or self.budget

    def stop_timing(self, at: float) -> None:
        if self.timed:
            self.timed.below_s += max(0.0, at - self.timed_since)
        self.timed = None

    def recover(self, at: float) -> None:
        self.stop_timing(at)
        self.below = False
        self.ready_at_start = None

    def row(self, kind: str, name: str) -> RunShortage:
        shortage = self.new or self.preexisting or _Shortage(lowest=0, wanted=0)
        return RunShortage(
            kind=kind,
            name=name,
            lowest=shortage.lowest,
            wanted=shortage.wanted,
            below_s=round(shortage.below_s, 3),
            before=self.new is None,
            budget=self.budget,
        )


class _Timeline:
    """The state after the events so far."""

    def __init__(self) -> None:
        self.workloads: dict[tuple[str, str], _DegradedWorkload] = {}
        self.was_watched = False  # something was watched
        self.unwatched_s = 0.0
        self.last_event_at = 0.0
        self._kinds_never_listed: set[str] = set()  # kinds that this process has not listed yet
        self._kinds_unwatched: set[str] = set()  # kinds whose watch is down

    def apply(self, event: Mapping[str, Any]) -> None:
        at = datetime.fromisoformat(event["at"]).timestamp()
        if event["event"] == "availability.started":  # the previous process was killed, or exited
            self.stop_timing(self.last_event_at)
            self._kinds_never_listed = set(event["kinds"])
            self._kinds_unwatched = set(event["kinds"])
        elif self._kinds_unwatched:
            self.unwatched_s += max(0.0, at - self.last_event_at)
        self.last_event_at = at
        match event["event"]:
            case "availability.watched":
                self._apply_list(event["kind"], event["below"], at)
            case "availability.unwatched":
                # The watch had been silent for `silent_s` before the gap was noticed.
                self.stop_timing(at - event["silent_s"], event["kind"])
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
            if kind in self._kinds_never_listed and not workload.below:
                workload.ready_at_start = counts["ready"]
            workload.record_shortage(counts, at)
        self._kinds_never_listed.discard(kind)
        self._kinds_unwatched.discard(kind)

    def _find_or_add(self, kind: str, name: str) -> _DegradedWorkload:
        return self.workloads.setdefault((kind, name), _DegradedWorkload())


class _MovingPods:
    """Corrects the Ready counts of Deployments for the pods that a drain is moving.

    Such a pod is detached from its ReplicaSet until its replacement is Ready. It still serves, but its Deployment no
    longer counts it.
    """

    def __init__(self) -> None:
        self._deployment_of: dict[str, str] = {}  # by moving pod
        self._awaiting_count: set[str] = set()  # pods whose Ready replacements their Deployments may not count yet
        self._below_events: dict[str, Mapping[str, Any]] = {}  # the last one of each Deployment, until it recovers

    def feed(self, event: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
        """Record an event, and yield the corrected events that replace it."""
        deployment = self._record(event)
        shortage = self._below_events.get(deployment)
        needs_correction = event is shortage
        if not needs_correction:
            yield event
        if shortage:
            moving_pods = list(self._deployment_of.values()).count(deployment)
            ready = shortage["ready"] + moving_pods
            corrected = {**shortage, "at": event["at"], "ready": ready}
            if ready >= shortage["wanted"]:
                corrected["event"] = "availability.back"
            yield corrected

    def _record(self, event: Mapping[str, Any]) -> str:
        """Apply an event. Return the Deployment whose number of serving pods may have changed, or ""."""
        match event:
            case {"event": "availability.moving", "pod": pod, "deployment": str(deployment)}:
                self._deployment_of[pod] = deployment
                return deployment
            case {"event": "availability.moved", "pod": pod}:
                if event.get("replaced") and self._deployment_of.get(pod) in self._below_events:
                    self._awaiting_count.add(pod)  # keep counting it until the Deployment reports the replacement
                return "" if pod in self._awaiting_count else self._deployment_of.pop(pod, "")
            case {"event": "availability.below", "kind": "Deployment", "name": str(deployment)}:
                previous = self._below_events.get(deployment)
                replaced = self._pods_awaiting_count(deployment)
                if replaced and previous and event["ready"] > previous["ready"]:  # it now counts one replacement
                    del self._deployment_of[replaced[0]]
                self._below_events[deployment] = event
                return deployment
            case {"event": "availability.back", "kind": "Deployment", "name": str(deployment)}:
                self._below_events.pop(deployment, None)
                for pod in self._pods_awaiting_count(deployment):
                    del self._deployment_of[pod]
            case _:
                pass
        return ""

    def _pods_awaiting_count(self, deployment: str) -> list[str]:
        return [pod for pod in self._awaiting_count if self._deployment_of.get(pod) == deployment]


def _replay(events: Iterable[Mapping[str, Any]]) -> _Timeline:
    timeline = _Timeline()
    moving_pods = _MovingPods()
    for event in events:
        for corrected in moving_pods.feed(event):
            timeline.apply(corrected)
    timeline.stop_timing(timeline.last_event_at)
    return timeline
