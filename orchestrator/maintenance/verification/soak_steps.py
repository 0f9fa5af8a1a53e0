"""The step between the first nodes and the others: the cluster must stay healthy for a while."""

from __future__ import annotations

import math
from typing import Any

from orchestrator.cluster.protocols import ClusterWriter
from orchestrator.engine.actions import RunOnce, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts
from orchestrator.errors import ApiNotFound
from orchestrator.maintenance.health.steps import HealthGate
from orchestrator.maintenance.probe.prober import sample_of
from orchestrator.maintenance.verification.facts import Regression
from orchestrator.maintenance.verification.verifier import Verifier
from orchestrator.text import elapsed

#: The pause between two checks, and between two probes.
CHECK_EVERY_S = 10.0
PROBE_EVERY_S = 60.0
#: Of a longer gap between two checks, as when the process was suspended, only this much counts as healthy.
MAX_GAP_S = 60.0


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
        healthy_s = 0.0
        healthy_at = failing_since = self.clock.now()
        was_healthy = False
        probed_at = -math.inf
        while True:
            is_final_check = healthy_s >= soak_s
            if is_final_check or self.clock.now() - probed_at >= PROBE_EVERY_S:
                probed_at = self.clock.now()
                verifier.passed_nodes.clear()  # so that the next check probes them again
            problems = verifier.attempt(lambda: self._problems(writer, step, run, verifier))
            now = self.clock.now()
            if problems:
                healthy_s = 0.0
                if was_healthy:
                    failing_since = now
                recovery_deadline = failing_since + (step.params.recovery_s or math.inf)
                if now >= min(run.deadline or math.inf, recovery_deadline):
                    raise verifier.failure(f"the cluster did not stay healthy during the soak of {step.node}", problems)
            elif is_final_check:
                return
            else:
                if was_healthy:
                    healthy_s += min(now - healthy_at, MAX_GAP_S)
                healthy_at = now
                run.emit("gate.waiting", why=f"healthy for {elapsed(healthy_s)} of {elapsed(soak_s)}")
            was_healthy = not problems
            verifier.pause(min(CHECK_EVERY_S, math.ceil(soak_s - healthy_s)))

    def _problems(
        self, writer: ClusterWriter, step: Step[Any], run: StepContext, verifier: Verifier
    ) -> list[Regression]:
        """Check the canary as after its maintenance, then compare the whole cluster, then probe the canary."""
        try:
            # The canary is the step's node if the health conditions include it, or else one healthy node.
            checks_own_node = "node" in step.params.checks
            canary = [writer.node(step.node)] if checks_own_node else sample_of(writer.nodes())[-1:]
        except ApiNotFound:
            return [Regression(step.node, f"{step.node} was deleted, so it proves nothing")]
        gate = self.tools.shared(HealthGate, self.tools)
        decision = gate.decide(gate.probe(writer, step), step, run.history())
        if not isinstance(decision, Done):
            return [Regression(subject="", text=decision.why)]
        return verifier.compare() or verifier.probe(canary)

    def result(self, facts: StepFacts, step: Step[Params]) -> str:
        return f"healthy for {elapsed(step.params.soak_s)}"
