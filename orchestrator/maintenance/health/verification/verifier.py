"""Compare the cluster with the run's baseline, and probe nodes, on behalf of one step.

The baseline is the cluster's health before the run. A probe starts a pod on a node (the check `START`), and tests what
that pod can reach. A regression with an `excuse` is reported, but does not stop the run.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from msgspec.structs import replace

from orchestrator.cluster.protocols import ClusterWriter
from orchestrator.engine.actions import StepContext, Tools
from orchestrator.engine.plan import History, recorded
from orchestrator.errors import ApiForbidden, GoalNotReached, OrchestratorError
from orchestrator.maintenance.health.custom.ask import run_checks
from orchestrator.maintenance.health.gates.baseline import problems_if_temporary
from orchestrator.maintenance.health.gates.excuses import UNHEALTHY, OldCrashLoops, accepted_in
from orchestrator.maintenance.health.gates.steps import MAX_PROBLEMS
from orchestrator.maintenance.health.verification import notes
from orchestrator.maintenance.health.verification.comparison import Regression, RunScope, compare
from orchestrator.maintenance.health.verification.expectations import crash_loops, recoveries, updated
from orchestrator.maintenance.health.verification.facts import ClusterHealth, HealthTracker, RestartWatch
from orchestrator.maintenance.health.verification.notes import HealthSummary, RaisedBaseline, RunBaseline
from orchestrator.maintenance.health.verification.probing import NodeProbes
from orchestrator.maintenance.health.verification.reading import check_problems, read_health
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed


def distinct_texts(problems: Sequence[Regression]) -> list[str]:
    """Return each text once. Nodes that all fail in the same way share one."""
    return list(dict.fromkeys(each.text for each in problems))


def _must_be_whole(baseline: RunBaseline, history: History) -> set[str]:
    """Return the workloads with evicted pods that no health check of a node has waited for.

    Those checks only know Kubernetes' own controllers, and only the nodes of this run.
    """
    workloads = baseline.health.workloads if baseline.health else {}
    of_operators = (key for key in notes.evicted_workloads(history) if key in workloads and workloads[key].operator_api)
    return {*of_operators, *baseline.evicted}


class Verifier:
    """The checks of one step. `compare` and `probes.probe` check once; `wait_until_healthy` repeats a check."""

    def __init__(
        self,
        writer: ClusterWriter,
        run: StepContext,
        tools: Tools,
        *,
        affects_all: bool = False,
        skipped_nodes: Collection[str] = (),
    ) -> None:
        """With `affects_all`, the latest change may have broken any node, as a new control plane or CA can."""
        self._writer = writer
        self._run = run
        self._skipped_nodes = skipped_nodes
        self._restarts = tools.shared(RestartWatch)
        self._tracker = tools.shared(HealthTracker)
        self._began = run.clock.now()
        history = run.read_history()
        self.baseline = notes.baseline_of(history) or RunBaseline()
        affected = self.baseline.health.nodes if affects_all and self.baseline.health else ()
        self._scope = RunScope(
            changed_nodes=notes.changed_nodes(history).union(affected),
            accepted={*accepted_in(history), *skipped_nodes},
            displaced=self.baseline.displaced,
            evicted=_must_be_whole(self.baseline, history),
            is_repair=self.baseline.is_repair,
            skips_nodes=bool(skipped_nodes),
        )
        self.summary = HealthSummary(not_compared=self.baseline.why_unreadable)
        self.probes = NodeProbes(writer, run, self.baseline, self._scope.accepted)

    def compare(self) -> list[Regression]:
        """Compare the whole cluster with the baseline, and update `self.summary` with what was compared."""
        before = self.baseline.health
        if before is None:
            return []
        try:
            current = self.read_health(before)
        except ApiForbidden as err:  # another user has resumed the run
            self.summary = HealthSummary(not_compared=str(err))
            return []
        results = run_checks(self._writer, self.baseline.checks)
        check_errors = {f"{r.check.name}: error": f"{r.check.name} {r.failure}" for r in results if r.error}
        current = replace(current, checks=check_problems(results) | check_errors)
        regressions = compare(before, current, self._scope)
        deleted_nodes = before.nodes.keys() - current.nodes.keys()
        self.summary = HealthSummary(
            nodes=len(current.nodes),
            workloads=sum(1 for key, each in current.workloads.items() if each.wanted and key in before.workloads),
            ignored=tuple(f"{each.text}: {each.excuse}" for each in regressions if each.excuse),
            deleted=tuple(sorted(deleted_nodes.intersection(self._scope.changed_nodes))),
        )
        problems = [each for each in regressions if not each.excuse]
        if not problems:  # until then, the API may show a state from before a restart
            self.note_recoveries(before, current)
        return problems

    def read_health(self, before: ClusterHealth) -> ClusterHealth:
        """Read the cluster, to compare it with the baseline's health."""
        return read_health(
            self._writer,
            lambda pods: self._restarts.observe(pods, before, self._run.clock.now()),
            self._tracker,
            baseline=before,
            skipped_nodes=self._skipped_nodes,
        )

    def note_recoveries(self, before: ClusterHealth, current: ClusterHealth) -> None:
        """Raise the baseline for the rest of the run, so that what has recovered must not break again."""
        changes = recoveries(before, current, self._run.clock.wall())
        if changes != ClusterHealth():
            earlier = recorded(self._run.read_history(), notes.RAISED, RaisedBaseline) or RaisedBaseline()
            self._run.note(notes.RAISED, RaisedBaseline(health=updated(earlier.health, changes)))
            raised = updated(before, changes)
            if (loops := crash_loops(raised)) != crash_loops(before):
                self._run.note(OldCrashLoops.NAME, loops)
            self.baseline = replace(self.baseline, health=raised)

    def attempt(self, check: Callable[[], list[Regression]]) -> list[Regression]:
        """Return what a check finds, and report it. A temporary error counts as a problem."""
        self._run.raise_if_stopping()
        try:
            problems = check()
        except OrchestratorError as err:
            problems = [Regression(subject="", text=text) for text in problems_if_temporary(err)]
        if problems:
            why = "; ".join(distinct_texts(problems)[:MAX_PROBLEMS])
            self._run.emit("gate.waiting", why=why, left_s=self._run.time_left_s())
        return problems

    def wait_until_healthy(self, check: Callable[[], list[Regression]]) -> None:
        """Repeat a check until it finds nothing. Raise GoalNotReached at the deadline, or once it cannot pass."""
        clock = self._run.clock
        deadline = self._run.deadline
        while problems := self.attempt(check):
            waited_s = clock.now() - self._began
            if self.probes.is_failure_certain:
                raise self.failure(f"a probe has failed in the same way for {elapsed(waited_s)}", problems)
            if deadline is not None and clock.now() >= deadline:
                raise self.failure(f"the cluster is still not healthy after {elapsed(waited_s)}", problems)
            backoff_s = min(10.0, max(1.0, waited_s / 10))
            self.pause(backoff_s)

    def pause(self, seconds: float) -> None:
        """Sleep, but stop at the first Ctrl-C."""
        clock = self._run.clock
        end = clock.now() + seconds
        while (left_s := end - clock.now()) > 0:
            clock.sleep(min(1.0, left_s))
            self._run.raise_if_stopping()

    def failure(self, headline: str, problems: Sequence[Regression]) -> GoalNotReached:
        """Return the error that stops the run."""
        problems = self.probes.explain(problems)
        texts = distinct_texts(problems)
        shown = texts[:MAX_PROBLEMS]
        lines = [f"{headline}:", *(f"  {text}" for text in shown)]
        if len(texts) > MAX_PROBLEMS:
            lines.append(f"  and {len(texts) - MAX_PROBLEMS} more")
        if self.probes.last_error:
            lines.append(self.probes.last_error)
        remedy = "fix that, then resume the run"
        if subjects := dict.fromkeys(each.subject for each in problems if each.subject and each.text in shown):
            flags = [arg for subject in subjects for arg in ("--accept", f"{UNHEALTHY.name}={subject}")]
            remedy += f"\nif the run did not cause it: {suggest.orchestrator('resume', self._run.run_id, *flags)}"
        return GoalNotReached("\n".join(lines), remedy=remedy)
