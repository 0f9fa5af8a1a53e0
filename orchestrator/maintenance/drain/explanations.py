"""Find out why pods wait during a drain, and what would unblock them."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from orchestrator.errors import ApiForbidden
from orchestrator.kube.causes import Cause, find_causes, find_warnings, remedies
from orchestrator.kube.model import Pod
from orchestrator.kube.protocols import KubeReader
from orchestrator.maintenance.drain.eviction_queue import EvictionQueue, Progress, Waiting
from orchestrator.maintenance.drain_rules.budgets import closed, opening_on_demand, with_missing_pods
from orchestrator.maintenance.drain_rules.placement import obstacles, why_no_node
from orchestrator.text import NAMES, elapsed, names

if TYPE_CHECKING:
    from orchestrator.engine.clock import Clock
    from orchestrator.engine.parallel import Workers

#: After this time without an eviction, the unready pods of a PDB are reported, and again at this interval.
EXPLAIN_AFTER_S = 2.0
EXPLAIN_EVERY_S = 10.0
#: Pods that still run this long after their grace period are explained.
LATE_S = 5.0
LATE = "still terminating after the grace period"


def _why_no_node(reader: KubeReader, drained: str) -> str:
    """Describe what keeps pods off the other nodes, if none of them is schedulable; else ""."""
    try:
        others = [node for node in reader.nodes() if node.name != drained]
    except ApiForbidden:  # as when a run is resumed
        return ""
    return why_no_node(others) if all(map(obstacles, others)) else ""


@dataclass(frozen=True, slots=True)
class Explanation:
    """Why a PDB or a workload has no ready pods to spare."""

    unready: tuple[Pod, ...] = ()  # unready pods of the PDB
    no_node: str = ""  # why the pending ones fit on no node, or ""
    causes: tuple[Cause, ...] = ()  # what Kubernetes says
    missing: bool = False  # no pod is unready: a controller cannot create its pods


class Explanations:
    """Why pods wait: the unready pods of their PDBs and workloads, and what Kubernetes says about them."""

    def __init__(
        self,
        reader: KubeReader,
        node: str,
        queue: EvictionQueue,
        pods: Iterable[Pod],  # the pods to evict
        workers: Workers,  # send the requests
        clock: Clock,
        on_demand: set[str],  # the keys of the pods whose PDB is closed on purpose
    ) -> None:
        self._on_demand = on_demand
        self._reader = reader
        self._node = node
        self._queue = queue
        self._subjects = {pod.key: pod for pod in pods}
        self._workers = workers
        self._clock = clock
        self._asked_at: dict[str, float] = {}
        self.found: dict[str, Explanation] = {}  # by PDB or workload

    def progress(self) -> Progress:
        """Return the progress. Pods that still run after their grace period wait for something, too."""
        progress, clock = self._queue.progress(), self._clock
        late_s = 0.0 if progress.leaving_until is None else clock.wall() - progress.leaving_until
        if late_s < LATE_S:
            return progress
        waits = Waiting(LATE, "", progress.leaving, clock.now() - late_s, application=LATE)
        return replace(progress, waiting=(*progress.waiting, waits))

    def investigate(self, waiting: Waiting, now: float) -> None:
        """Find out why a PDB or a workload has no ready pods to spare, to report it."""
        key = waiting.budget or waiting.application
        budget = self._queue.budget(waiting.budget) if waiting.budget else None
        if not key:
            return
        still_since = max(waiting.since, self._queue.granted_at(waiting.budget))
        again_at = self._asked_at.get(key, -math.inf) + EXPLAIN_EVERY_S
        if now < max(still_since + EXPLAIN_AFTER_S, again_at):
            return
        self._asked_at[key] = now
        waits = [self._subjects[pod] for pod in waiting.pods]

        def explain() -> Callable[[], None]:
            pods = self._reader.pods_of(budget) if budget else waiting.unready
            bad = tuple(p for p in pods if not p.ready and not p.finished)
            if key == LATE:
                late = Explanation(causes=find_warnings(self._reader, waits))
                return lambda: self.found.update({key: late})
            unschedulable = any(p.waiting_reason == "Unschedulable" for p in bad)
            why = _why_no_node(self._reader, self._node) if unschedulable else ""
            causes = find_causes(self._reader, bad, waits)
            found = Explanation(bad if budget else (), why, causes, missing=bool(causes) and not bad)
            return lambda: self.found.update({key: found})

        self._workers.submit("explain", explain)

    def of(self, waiting: Waiting) -> Explanation:
        """Return what has been found out so far."""
        return self.found.get(waiting.budget or waiting.application) or Explanation()

    def _lacks_pods(self, waiting: Waiting) -> bool:
        """Return whether a PDB needs all its pods only because some are missing.

        It does if a controller cannot create pods, and if the PDB let some of them go during this drain.
        """
        return self.of(waiting).missing or self._queue.granted_at(waiting.budget) > -math.inf

    def why(self, waiting: Waiting) -> str:
        """Describe what pods wait for, with the unready pods of their PDB or workload."""
        found = self.of(waiting)
        why = with_missing_pods(waiting.why) if self._lacks_pods(waiting) else waiting.why
        if self._on_demand.issuperset(waiting.pods):
            why = opening_on_demand(why)
        parts = [why, unready(found.unready or waiting.unready, self._clock.wall())]
        parts += [f"no other node can run them ({found.no_node})"] if found.no_node else []
        return "; ".join(filter(None, parts))

    def lines(self, progress: Progress) -> list[str]:
        """Return what each of the pods that are left waits for, then what Kubernetes says about that."""
        left = [(w.pods, self.why(w)) for w in progress.waiting]
        late = any(w.application == LATE for w in progress.waiting)
        left += [(progress.leaving, "still terminating")] if progress.leaving and not late else []
        left += [((key,), why) for key, why, _ in progress.denied]
        causes = dict.fromkeys(cause for w in progress.waiting for cause in self.of(w).causes)
        return [*(f"  {names(pods)}: {why}" for pods, why in left), *(f"  {cause}" for cause in causes)]

    def remedy(self, progress: Progress) -> str:
        """Return the hint. More time does not help if a PDB never allows an eviction, or if the cause is known."""
        shut = {w.budget: closed(b) for w in progress.waiting if (b := self._queue.budget(w.budget))}
        explained = [self.of(w) for w in progress.waiting]
        may_open = {w.budget for w in progress.waiting if self._lacks_pods(w) or self._on_demand.issuperset(w.pods)}
        never = [
            f"PDB {key}: {reason.remedy}"
            for key, reason in shut.items()
            if reason and reason.never and key not in may_open
        ]
        never += [w.remedy for w in progress.waiting if w.remedy]
        causes = [cause for found in explained for cause in found.causes]
        if never or causes:
            return "\n".join([*never, *remedies(causes)])
        return "fix these pods and resume, or start again with a longer --drain-timeout; the node stays cordoned"


def unready(pods: tuple[Pod, ...], wall: float) -> str:
    """Describe which pods are not ready, for how long and why; "" if all are ready."""
    bad = [p for p in pods if not p.ready and not p.finished]
    parts = []
    for pod in bad[:NAMES]:
        since = "" if pod.ready_since is None else f" for {elapsed(wall - pod.ready_since)}"
        why = "terminating" if pod.deleting_since is not None else pod.waiting_reason
        where = f" on {pod.node}" if pod.node else ""
        parts.append(f"{pod.name}{where}{since}" + (f" ({why})" if why else ""))
    return f"not Ready: {names(parts, count=len(bad))}" if bad else ""
