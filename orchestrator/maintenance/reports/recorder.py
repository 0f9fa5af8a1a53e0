"""Record which workloads drop below their replica count or their PDB during a run.

with AvailabilityRecorder(session, EventLog(directory, sink, clock)):
    ...
rows = availability(event_log.read(directory))
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Self

from orchestrator.engine.clock import SystemClock
from orchestrator.engine.events import Event, NullSink, Sink
from orchestrator.kube.cluster import ApiReader
from orchestrator.kube.model import Budget
from orchestrator.kube.replicas import BUDGET, PATHS, Replicas, ReplicatedObject, count
from orchestrator.kube.session import Session
from orchestrator.kube.watch import Change, Changed, Gap, Listed
from orchestrator.kube.wire import BudgetObject

#: Events include a workload's PDB, so wait this long for the list of PDBs.
BUDGETS_S = 5.0


class AvailabilityRecorder:
    """Emits an event when a workload or PDB drops below its desired number of pods, and when it recovers.

    A context manager. It lists and watches each kind once, in threads of its own. It never raises an error and is never
    waited for: without a response or a permission, its events report a gap in the watch. For `availability`, the events
    need a timestamp, which `EventLog` adds.
    """

    def __init__(self, session: Session, sink: Sink) -> None:
        self._api = ApiReader(session, SystemClock(), NullSink())
        self._sink = sink
        self._watches = contextlib.ExitStack()
        self._lock = threading.Lock()
        self._ended = False
        self._below: dict[str, dict[str, Replicas]] = {kind: {} for kind in PATHS}  # without a kind during its gaps
        self._budgets: dict[str, Budget] = {}
        self._budgets_known = threading.Event()

    def __enter__(self) -> Self:
        self._sink.emit(Event("availability.started", {"kinds": list(PATHS)}))
        for kind, (path, selector) in PATHS.items():
            wire = BudgetObject if kind == BUDGET else ReplicatedObject
            changes = self._watches.enter_context(self._api.watch_objects(path, wire, selector))
            threading.Thread(target=self._follow, args=(kind, changes), name=f"watch-{kind}", daemon=True).start()
        return self

    def __exit__(self, *_error: object) -> None:
        with self._lock:
            self._ended = True
            self._sink.emit(Event("availability.ended"))
        self._watches.close()

    def _follow(self, kind: str, changes: Iterator[Change[Any]]) -> None:
        """Read all changes of a kind."""
        try:
            for change in changes:
                if kind == BUDGET:
                    self._remember_budgets(change)
                self._budgets_known.wait(BUDGETS_S)
                self._budgets_known.set()
                self._take(kind, change)
        except Exception as err:  # noqa: BLE001  a recorder must never stop a run
            self._budgets_known.set()
            self._take(kind, Gap(str(err), 0.0))

    def _remember_budgets(self, change: Change[BudgetObject]) -> None:
        with self._lock:
            if isinstance(change, Listed):
                self._budgets = {budget.key: budget for budget in (obj.fact() for obj in change.objects)}
            elif isinstance(change, Changed):  # a deleted PDB covers no pod
                budget = change.object.fact()
                self._budgets[budget.key] = replace(budget, selector=None) if change.deleted else budget
        self._budgets_known.set()

    def _take(self, kind: str, change: Change[Any]) -> None:
        """Emit what a change means."""
        with self._lock:
            if self._ended:
                return
            match change:
                case Listed(objects):
                    known = self._below[kind] = {now.key: now for now in map(count, objects) if now.below}
                    below = [
                        {"name": now.key, "ready": now.ready, "wanted": now.wanted, "budget": self._budget(kind, now)}
                        for now in known.values()
                    ]
                    self._sink.emit(Event("availability.watched", {"kind": kind, "below": below}))
                case Changed(obj, deleted):
                    self._compare(kind, count(obj), deleted=deleted)
                case Gap(why, silent_s):
                    if self._below.pop(kind, None) is not None:
                        self._sink.emit(
                            Event("availability.unwatched", {"kind": kind, "why": why, "silent_s": silent_s})
                        )

    def _compare(self, kind: str, now: Replicas, *, deleted: bool) -> None:
        """Emit an event if the numbers of something that is below have changed."""
        known = self._below[kind]
        before = known.pop(now.key, None)
        if now.below and not deleted:
            known[now.key] = now
            if before is None or (before.ready, before.wanted) != (now.ready, now.wanted):
                budget = self._budget(kind, now)
                self._sink.emit(
                    Event(
                        "availability.below",
                        {"kind": kind, "name": now.key, "ready": now.ready, "wanted": now.wanted, "budget": budget},
                    )
                )
        elif before:
            self._sink.emit(Event("availability.back", {"kind": kind, "name": now.key}))

    def _budget(self, kind: str, now: Replicas) -> str:
        """Return the name of the PDB that covers a workload; "" without one."""
        if kind == BUDGET:
            return ""
        mine = [b for b in self._budgets.values() if b.namespace == now.namespace]
        return ", ".join(b.name for b in mine if b.selector and b.selector.holds(now.labels))
