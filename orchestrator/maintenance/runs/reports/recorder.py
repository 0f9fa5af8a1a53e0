"""Record which workloads drop below their replica count or their PDB during a run.

`availability.py` turns the recorded events into the rows of the run's report:

    with AvailabilityRecorder(session, EventLog(directory, sink, clock)):
        ...
    rows = availability(event_log.read(directory))
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterable, Iterator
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
_PDB_LIST_TIMEOUT_S = 5.0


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
        # Kind -> name -> the counts of what has too few Ready pods.
        self._shortages: dict[str, dict[str, Replicas]] = {kind: {} for kind in PATHS}
        self._kinds_in_gap: set[str] = set()  # their watch broke, and has not listed them again yet
        self._budgets: dict[str, Budget] = {}
        self._budget_wait_over = threading.Event()

    def __enter__(self) -> Self:
        self._sink.emit(Event("availability.started", {"kinds": list(PATHS)}))
        for kind, (path, selector) in PATHS.items():
            object_type = BudgetObject if kind == BUDGET else ReplicatedObject
            changes = self._watches.enter_context(self._api.watch_objects(path, object_type, selector))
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
                    self._budget_wait_over.set()
                else:
                    self._wait_once_for_budgets()
                self._handle_change(kind, change)
        except Exception as err:  # noqa: BLE001  a recorder must never stop a run
            self._budget_wait_over.set()
            self._handle_change(kind, Gap(str(err), silent_s=0.0))

    def _wait_once_for_budgets(self) -> None:
        """Wait for the first result of the PDB watch. After a timeout, no thread waits again."""
        self._budget_wait_over.wait(_PDB_LIST_TIMEOUT_S)
        self._budget_wait_over.set()

    def _remember_budgets(self, change: Change[BudgetObject]) -> None:
        with self._lock:
            if isinstance(change, Listed):
                budgets = [obj.fact() for obj in change.objects]
                self._budgets = {budget.key: budget for budget in budgets}
            elif isinstance(change, Changed):  # a deleted PDB covers no pod
                budget = change.object.fact()
                self._budgets[budget.key] = replace(budget, selector=None) if change.deleted else budget

    def _handle_change(self, kind: str, change: Change[Any]) -> None:
        """Emit the availability event for a change from the watch."""
        with self._lock:
            if self._ended:
                return
            match change:
                case Listed(objects):  # always the first change, and the first after a gap
                    self._handle_list(kind, map(count, objects))
                case Changed(obj, deleted):
                    self._update_shortage(kind, count(obj), deleted=deleted)
                case Gap():
                    self._handle_gap(kind, change)

    def _handle_list(self, kind: str, listed: Iterable[Replicas]) -> None:
        self._kinds_in_gap.discard(kind)
        self._shortages[kind] = {replicas.key: replicas for replicas in listed if replicas.below}
        below = [
            {
                "name": replicas.key,
                "ready": replicas.ready,
                "wanted": replicas.wanted,
                "budget": self._covering_budgets(kind, replicas),
            }
            for replicas in self._shortages[kind].values()
        ]
        self._sink.emit(Event("availability.watched", {"kind": kind, "below": below}))

    def _handle_gap(self, kind: str, gap: Gap) -> None:
        if kind not in self._kinds_in_gap:  # every failed retry yields another Gap
            self._kinds_in_gap.add(kind)
            self._sink.emit(
                Event(
                    "availability.unwatched",
                    {"kind": kind, "why": gap.why, "silent_s": gap.silent_s, "api_down": gap.api_down},
                )
            )

    def _update_shortage(self, kind: str, replicas: Replicas, *, deleted: bool) -> None:
        """Emit an event if a shortage of Ready pods has begun, changed or ended."""
        shortages = self._shortages[kind]
        before = shortages.pop(replicas.key, None)
        if replicas.below and not deleted:
            shortages[replicas.key] = replicas
            if before is None or (before.ready, before.wanted) != (replicas.ready, replicas.wanted):
                budget = self._covering_budgets(kind, replicas)
                self._sink.emit(
                    Event(
                        "availability.below",
                        {
                            "kind": kind,
                            "name": replicas.key,
                            "ready": replicas.ready,
                            "wanted": replicas.wanted,
                            "budget": budget,
                        },
                    )
                )
        elif before:
            self._sink.emit(Event("availability.back", {"kind": kind, "name": replicas.key}))

    def _covering_budgets(self, kind: str, replicas: Replicas) -> str:
        """Return the names of the PDBs that cover a workload, separated by commas."""
        if kind == BUDGET:
            return ""
        in_namespace = [pdb for pdb in self._budgets.values() if pdb.namespace == replicas.namespace]
        return ", ".join(pdb.name for pdb in in_namespace if pdb.selector and pdb.selector.holds(replicas.labels))
