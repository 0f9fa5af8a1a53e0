"""The step between the first nodes and the others: the cluster must stay healthy for a while.

That period is the soak, and the first nodes are the canaries. During the soak, the cluster is compared with its
health before the run, and each canary is probed: tested with a temporary pod.
"""

from __future__ import annotations

import math
from typing import Any

from orchestrator.cluster.protocols import ClusterWriter
from orchestrator.engine.actions import RunOnce, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts
from orchestrator.errors import ApiNotFound
from orchestrator.kube.model import Node
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.health.probe.prober import sample_of
from orchestrator.maintenance.health.verification.comparison import Regression
from orchestrator.maintenance.health.verification.verifier import Verifier
from orchestrator.messages.text import elapsed

#: The pause between two checks, and between two probes.
CHECK_EVERY_S = 10.0
PROBE_EVERY_S = 60.0
#: The most healthy time that is credited between two checks, in case the process was suspended.
MAX_GAP_S = 60.0


class _SoakTimer:
    """Measures for how long the cluster has been healthy without interruption, or since when it has been failing."""

    def __init__(self, now: float) -> None:
        self.healthy_s = 0.0
        self._failing_since = now
        self._last_healthy_at: float | None = None  # None unless the latest check passed

    def record_healthy(self, now: float) -> None:
        if self._last_healthy_at is not None:
            self.healthy_s += min(now - self._last_healthy_at, MAX_GAP_S)
        self._last_healthy_at = now

    def record_failure(self, now: float) -> None:
        if self._last_healthy_at is not None:
            self._failing_since = now
        self._last_healthy_at = None
        self.healthy_s = 0.0

    def is_recovery_overdue(self, now: float, recovery_s: float | None) -> bool:
        if not recovery_s:
            return False
        return now >= self._failing_since + recovery_s


class Soak(RunOnce):
    """Watch the cluster until it has been healthy for the soak time. A problem or a resume restarts the timer."""

    name = "cluster.soak"
    label = "soak"

    class Params(HealthGate.Params, frozen=True, kw_only=True):
        soak_s: float
        recovery_s: float | None = None  # how long a problem may last; None for the step's whole timeout

    def decide(self, facts: StepFacts, step: Step[Params], history: History) -> Decision:
        return Needed(f"the cluster must stay healthy for {elapsed(step.params.soak_s)}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        verifier = Verifier(writer, run, self.tools)
        soak_s = step.params.soak_s
        timer = _SoakTimer(self.clock.now())
        probed_at = -math.inf  # never
        while True:
            is_final_check = timer.healthy_s >= soak_s
            if is_final_check or self.clock.now() - probed_at >= PROBE_EVERY_S:
                probed_at = self.clock.now()
                verifier.probes.passed_nodes.clear()  # so that the next check probes them again
            problems = verifier.attempt(lambda: self._problems(writer, step, run, verifier))

            now = self.clock.now()
            if problems:
                timer.record_failure(now)
                step_timed_out = run.deadline is not None and now >= run.deadline
                is_overdue = step_timed_out or timer.is_recovery_overdue(now, step.params.recovery_s)
                if is_overdue or verifier.probes.is_failure_certain:
                    raise verifier.failure(f"the cluster did not stay healthy during the soak of {step.node}", problems)
            elif is_final_check:
                return
            else:
                timer.record_healthy(now)
                run.emit("gate.waiting", why=f"healthy for {elapsed(timer.healthy_s)} of {elapsed(soak_s)}")
            verifier.pause(min(CHECK_EVERY_S, math.ceil(soak_s - timer.healthy_s)))

    def _problems(
        self, writer: ClusterWriter, step: Step[Any], run: StepContext, verifier: Verifier
    ) -> list[Regression]:
        """Check the canary as after its maintenance, then compare the whole cluster, then probe the canary."""
        try:
            nodes_to_probe = _nodes_to_probe(writer, step)
        except ApiNotFound:
            return [Regression(step.node, f"{step.node} was deleted, so it proves nothing")]
        decision = self._gate_decision(writer, step, run)
        if not isinstance(decision, Done):
            return [Regression(subject="", text=decision.why)]
        return verifier.compare() or verifier.probes.probe(nodes_to_probe)

    def _gate_decision(self, writer: ClusterWriter, step: Step[Any], run: StepContext) -> Decision:
        """Evaluate the step's health conditions once, as a `HealthGate` step would."""
        gate = self.tools.shared(HealthGate, self.tools)  # one instance, because it keeps state between checks
        return gate.decide(gate.probe(writer, step), step, run.read_history())

    def result(self, facts: StepFacts, step: Step[Params]) -> str:
        return f"healthy for {elapsed(step.params.soak_s)}"


def _nodes_to_probe(writer: ClusterWriter, step: Step[Any]) -> list[Node]:
    """Return the canary node. A soak of the control plane has none, and probes one healthy node, if there is any."""
    has_canary = "node" in step.params.checks  # the health condition for the step's own node
    if has_canary:
        return [writer.node(step.node)]
    return sample_of(writer.nodes())[-1:]  # the sample lists workers last
