"""Find out why pods wait during a drain, and what would unblock them.

The eviction queue only knows what a group of pods waits for (`Waiting`), such as a PDB. If that takes a while,
`investigate` reads the underlying cause in a worker thread, such as a replacement that cannot pull its image. Progress
reports and the timeout error then include what has been found so far.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial

from orchestrator.errors import ApiForbidden
from orchestrator.kube.causes import Cause, find_causes, find_warnings, remedies
from orchestrator.kube.model import Budget, Pod
from orchestrator.kube.protocols import KubeReader
from orchestrator.maintenance.drain.context import DrainContext
from orchestrator.maintenance.drain.eviction_queue import Progress, QueueView, Waiting
from orchestrator.maintenance.drain.rules.budgets import (
    reword_for_missing_pods,
    reword_for_opening_on_demand,
    why_closed,
)
from orchestrator.maintenance.drain.rules.placement import obstacles, why_no_node
from orchestrator.maintenance.drain.waits import WaitKind
from orchestrator.messages.text import MAX_NAMES, elapsed, names

#: After this time without an eviction, the unready pods of a PDB are reported, and again at this interval.
EXPLAIN_AFTER_S = 2.0
EXPLAIN_EVERY_S = 10.0
#: Pods that still run this long after their grace period are explained.
LATE_S = 5.0


def _explanation_key(waiting: Waiting) -> str:
    """Identify what a group of pods waits for; "" if there is nothing to investigate."""
    if waiting.kind in (WaitKind.TERMINATION, WaitKind.MOVE):
        return waiting.kind
    return waiting.budget or waiting.workload_key


def _why_others_are_unschedulable(reader: KubeReader, drained: str) -> str | None:
    """Describe what keeps pods off the other nodes, if none of them is schedulable."""
    try:
        others = [node for node in reader.nodes() if node.name != drained]
    except ApiForbidden:  # `resume` does not require the permission to list nodes
        return None
    has_schedulable_node = any(not obstacles(node) for node in others)
    return None if has_schedulable_node else why_no_node(others)


@dataclass(frozen=True, slots=True)
class Explanation:
    """Why a PDB or a workload has no ready pods to spare."""

    unready: tuple[Pod, ...] = ()  # unready pods of the PDB
    no_node: str | None = None  # why the pending ones fit on no node
    causes: tuple[Cause, ...] = ()  # what Kubernetes says
    cannot_create_pods: bool = False  # no pod is unready, but a controller reports a failure


class Explanations:
    """Why pods wait: the unready pods of their PDBs and workloads, and what Kubernetes says about them."""

    def __init__(self, drain: DrainContext, queue: QueueView) -> None:
        self._drain = drain
        self._queue = queue
        self._clock = drain.run.clock
        self._pods = {pod.key: pod for pod in drain.pods}
        self._investigated_at: dict[str, float] = {}
        self.found: dict[str, Explanation] = {}  # by `_explanation_key`

    def progress(self) -> Progress:
        """Return the progress. Pods that still run after their grace period wait for something, too."""
        progress = self._queue.progress()
        clock = self._clock
        late_s = 0.0 if progress.grace_ends_at is None else clock.wall() - progress.grace_ends_at
        if late_s < LATE_S:
            return progress
        waits = Waiting(
            why="still terminating after the grace period",
            budget="",
            pods=progress.terminating,
            since=clock.now() - late_s,
            kind=WaitKind.TERMINATION,
        )
        return replace(progress, waiting=(*progress.waiting, waits))

    def investigate(self, waiting: Waiting, now: float) -> None:
        """Find out why a PDB or a workload has no ready pods to spare, to report it."""
        key = _explanation_key(waiting)
        if not key or not self._is_due(waiting, now):
            return
        self._investigated_at[key] = now
        budget = self._queue.budget(waiting.budget) if waiting.budget else None

        def explain() -> Callable[[], None]:
            explanation = self._read_explanation(waiting, budget)
            return partial(self._store, key, explanation)  # the loop calls this in its own thread

        self._drain.workers.submit("explain", explain)

    def _is_due(self, waiting: Waiting, now: float) -> bool:
        last_progress_at = max(waiting.since, self._queue.granted_at(waiting.budget))
        if now < last_progress_at + EXPLAIN_AFTER_S:
            return False
        investigated_at = self._investigated_at.get(_explanation_key(waiting), -math.inf)
        return now >= investigated_at + EXPLAIN_EVERY_S

    def _store(self, key: str, explanation: Explanation) -> None:
        self.found[key] = explanation

    def _read_explanation(self, waiting: Waiting, budget: Budget | None) -> Explanation:
        reader = self._drain.writer
        waiting_pods = [self._pods[key] for key in waiting.pods]
        if waiting.kind is WaitKind.TERMINATION:
            return Explanation(causes=find_warnings(reader, waiting_pods))
        if budget:
            return self._explain_unready(reader.pods_covered_by(budget), waiting_pods)
        explanation = self._explain_unready(waiting.unready, waiting_pods)
        return replace(explanation, unready=())  # `why` takes them from `waiting`, which the watch keeps up to date

    def _explain_unready(self, replicas: Iterable[Pod], waiting_pods: Iterable[Pod]) -> Explanation:
        """Find out why some `replicas` are not ready, or else why `waiting_pods` get no replacements."""
        reader = self._drain.writer
        unready = tuple(pod for pod in replicas if not pod.ready and not pod.finished)
        unschedulable = any(pod.waiting_reason == "Unschedulable" for pod in unready)
        no_node = _why_others_are_unschedulable(reader, self._drain.node) if unschedulable else None
        causes = find_causes(reader, unready, waiting_pods)
        return Explanation(
            unready=unready, no_node=no_node, causes=causes, cannot_create_pods=bool(causes) and not unready
        )

    def of(self, waiting: Waiting) -> Explanation:
        """Return what has been found out so far."""
        return self.found.get(_explanation_key(waiting)) or Explanation()

    def _waits_for_missing_pods(self, waiting: Waiting) -> bool:
        """Return whether missing pods explain the wait, rather than a PDB that is too strict."""
        # A PDB that has allowed an eviction is not too strict. Until it does, `granted_at` is minus infinity.
        has_allowed_eviction = math.isfinite(self._queue.granted_at(waiting.budget))
        return self.of(waiting).cannot_create_pods or has_allowed_eviction

    def _operator_will_open_pdb(self, waiting: Waiting) -> bool:
        """Return whether the PDB blocks evictions on purpose, until its operator has reacted to the drain."""
        return all(self._drain.strategy(self._pods[key]).operator_releases_pdb for key in waiting.pods)

    def why(self, waiting: Waiting) -> str:
        """Describe what pods wait for, with the unready pods of their PDB or workload."""
        found = self.of(waiting)
        why = reword_for_missing_pods(waiting.why) if self._waits_for_missing_pods(waiting) else waiting.why
        if self._operator_will_open_pdb(waiting):
            why = reword_for_opening_on_demand(why)
        parts = [why, describe_unready(found.unready or waiting.unready, self._clock.wall())]
        if found.no_node:
            parts.append(f"no other node can run them ({found.no_node})")
        return "; ".join(filter(None, parts))

    def lines(self, progress: Progress) -> list[str]:
        """Return what each of the pods that are left waits for, then what Kubernetes says about that."""
        lines = [f"  {names(waiting.pods)}: {self.why(waiting)}" for waiting in progress.waiting]
        is_late = any(waiting.kind is WaitKind.TERMINATION for waiting in progress.waiting)
        if progress.terminating and not is_late:
            lines.append(f"  {names(progress.terminating)}: still terminating")
        lines += [f"  {denial.pod}: {denial.why}" for denial in progress.denied]
        lines += [f"  {cause}" for cause in dict.fromkeys(self._causes(progress))]
        return lines

    def _causes(self, progress: Progress) -> list[Cause]:
        return [cause for waiting in progress.waiting for cause in self.of(waiting).causes]

    def remedy(self, progress: Progress) -> str:
        """Return the hint. More time does not help if a PDB never allows an eviction, or if the cause is known."""
        hints = []
        for waiting in progress.waiting:
            budget = self._queue.budget(waiting.budget)
            blocker = why_closed(budget) if budget else None
            may_open = self._waits_for_missing_pods(waiting) or self._operator_will_open_pdb(waiting)
            if blocker and blocker.is_permanent and not may_open:
                hints.append(f"PDB {waiting.budget}: {blocker.remedy}")
        hints += [waiting.remedy for waiting in progress.waiting if waiting.remedy]
        causes = self._causes(progress)
        if hints or causes:
            return "\n".join([*hints, *remedies(causes)])
        return "fix these pods and resume, or start again with a longer --drain-timeout; the node stays cordoned"


def describe_unready(pods: tuple[Pod, ...], wall: float) -> str:
    """Describe which pods are not ready, for how long and why; "" if all are ready."""
    unready = [pod for pod in pods if not pod.ready and not pod.finished]
    parts = []
    for pod in unready[:MAX_NAMES]:  # as many as a message lists
        unready_since = pod.ready_since  # the last transition of its Ready condition
        since = "" if unready_since is None else f" for {elapsed(wall - unready_since)}"
        why = "terminating" if pod.deleting_since is not None else pod.waiting_reason
        where = f" on {pod.node}" if pod.node else ""
        parts.append(f"{pod.name}{where}{since}" + (f" ({why})" if why else ""))
    return f"not Ready: {names(parts, count=len(unready))}" if unready else ""
