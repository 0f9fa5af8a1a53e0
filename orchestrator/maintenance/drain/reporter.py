"""Report the progress of one node's drain, and describe why it has failed."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence

from orchestrator.errors import GoalNotReached, Refused
from orchestrator.maintenance.drain.accounts import WorkloadAllowance
from orchestrator.maintenance.drain.context import DrainContext
from orchestrator.maintenance.drain.eviction_queue import Denial, Progress, QueueView, Waiting
from orchestrator.maintenance.drain.explanations import Explanation, Explanations, describe_unready
from orchestrator.maintenance.drain.waits import WAITING_FOR, WaitKind
from orchestrator.messages.text import MAX_NAMES, elapsed
from orchestrator.output.text import count

#: The shortest time between two reports of progress, and the longest while nothing changes.
REPORT_S = 1.0
HEARTBEAT_S = 10.0
#: An eviction that is answered sooner than this is not worth mentioning.
SLOW_RESPONSE_S = 5.0


class Reporter:
    """Emits `drain.progress`, with the reasons why pods wait."""

    def __init__(self, drain: DrainContext, queue: QueueView) -> None:
        self._drain = drain
        self._explanations = Explanations(drain, queue)
        self._last_summary: object = None
        self._heartbeat_at = drain.started_at + HEARTBEAT_S
        self._began_at: dict[tuple[WaitKind, str], float] = {}  # of the waits that were there at the last look
        self._looked_at = drain.started_at
        self.next_at = drain.started_at + REPORT_S

    def report_if_due(self, now: float) -> None:
        """Report the progress if it has changed, or if the last report is old."""
        if now < self.next_at:
            return
        self.next_at = now + REPORT_S
        progress = self._explanations.progress()
        self._date_waits(progress, now)
        for waiting in progress.waiting:
            self._explanations.investigate(waiting, now)
        summary = (progress.gone, len(progress.terminating), progress.waiting, tuple(self._explanations.found.items()))
        if summary != self._last_summary or now >= self._heartbeat_at:
            self._last_summary = summary
            self._heartbeat_at = now + HEARTBEAT_S
            self.emit(progress)

    def _date_waits(self, progress: Progress, now: float) -> None:
        """Record when each cause began. Its pods may have waited for other causes before that."""
        self._began_at = {
            _cause_of(waiting): self._began_at.get(_cause_of(waiting), max(waiting.since, self._looked_at))
            for waiting in progress.waiting
        }
        self._looked_at = now

    def emit(self, progress: Progress) -> None:
        """Report this progress now."""
        clock = self._drain.run.clock
        self._date_waits(progress, clock.now())
        until = progress.grace_ends_at  # when the last grace period of the terminating pods ends
        self._drain.run.emit(
            "drain.progress",
            total=self._drain.pods_gone_earlier + progress.total,
            left=progress.left,
            leaving=len(progress.terminating),
            leaving_pods=list(progress.terminating[:MAX_NAMES]),
            grace_left_s=None if until is None else max(0, math.ceil(until - clock.wall())),
            waiting=[self._wait_fields(waiting) for waiting in progress.waiting],
        )

    def _wait_fields(self, waiting: Waiting) -> dict[str, object]:
        """Return one entry of `waiting` in the event `drain.progress`."""
        why = self._explanations.why(waiting)
        # These know exactly when they began. For responses, that is the oldest request that is still unanswered.
        is_exact = waiting.kind in (WaitKind.RESPONSE, WaitKind.TERMINATION)
        since = waiting.since if is_exact else self._began_at[_cause_of(waiting)]
        for_s = self._drain.run.clock.now() - since
        fields: dict[str, object] = {
            "kind": waiting.kind.value,
            "workload": waiting.workload_key,
            "why": why,
            "budget": waiting.budget,
            "pods": list(waiting.pods[:MAX_NAMES]),
            "count": len(waiting.pods),
            "for_s": round(for_s),
            "causes": [{"of": cause.subject, "says": cause.message} for cause in self._explanations.of(waiting).causes],
        }
        if why.startswith(WAITING_FOR):
            fields["waiting_for"] = why.removeprefix(WAITING_FOR)
        if waiting.kind is WaitKind.TURN or (waiting.kind is WaitKind.RESPONSE and for_s < SLOW_RESPONSE_S):
            fields["passing"] = True
        if waiting.until < math.inf:  # then the pods are evicted even without a replacement
            fields["limit_s"] = round(waiting.until - since)
        return fields

    def warn_unreplaced(self, workload: WorkloadAllowance) -> None:
        """Warn that a workload loses its last Ready pods without a replacement."""
        unready = describe_unready(workload.unready, self._drain.run.clock.wall()) or "no new pod was created"
        causes = self._explanations.found.get(workload.key, Explanation()).causes
        self._drain.warn_continuing_without(
            f"a Ready new pod of {workload.name}", "; ".join([unready, *map(str, causes)])
        )

    def describe_pods_left(self) -> str:
        """Describe how many pods are still on the node, including those that a later group would evict."""
        drain = self._drain
        progress = self._explanations.progress()
        total = drain.pods_gone_earlier + progress.total + drain.pods_for_later
        return f"{drain.node}: {progress.left + drain.pods_for_later} of {count(total, 'pod')} left"

    def report_timeout(self) -> GoalNotReached:
        """Report the progress once more, and return the error for a drain that has timed out."""
        drain = self._drain
        progress = self._explanations.progress()
        self.emit(progress)
        left = f"{progress.left} of {count(drain.pods_gone_earlier + progress.total, 'pod')} left"
        head = f"the drain of {drain.node} timed out after {elapsed(drain.run.step.timeout_s or 0.0)} with {left}"
        lines = [head, *self._explanations.lines(progress), *drain.kept.lines()]
        return GoalNotReached("\n".join(lines), remedy=self._explanations.remedy(progress))


def _cause_of(waiting: Waiting) -> tuple[WaitKind, str]:
    return waiting.kind, waiting.why if waiting.kind is WaitKind.RETRY else waiting.budget or waiting.workload_key


def denial_error(node: str, denials: Sequence[Denial]) -> Refused:
    """Return the error for pods that the API server refuses to evict, with the most common hint."""
    lines = [f"the API server refuses to evict {count(len(denials), 'pod')} from {node}"]
    lines += [f"  {denial.pod}: {denial.why}" for denial in denials]
    [(remedy, _)] = Counter(denial.remedy for denial in denials).most_common(1)
    return Refused("\n".join(lines), remedy=remedy)
