"""The step between the first nodes and the others: the cluster must stay healthy for a while."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.clock import Clock
from orchestrator.engine.plan import Decision, Done, Facts, Needed, Previous, Step
from orchestrator.engine.runner import StepContext
from orchestrator.maintenance.health.health_gate import GateParams, HealthGate
from orchestrator.text import elapsed


class SoakParams(GateParams, frozen=True, kw_only=True):
    """How long the checks must pass."""

    ACTION = "cluster.soak"

    soak_s: float


class Soak:
    """Wait until all checks have passed for the soak time. A problem restarts the timer; resuming does not."""

    params = SoakParams

    only_waits = True

    def __init__(self, gate: HealthGate, clock: Clock) -> None:
        self._gate = gate  # has the checks
        self._clock = clock
        self._began: dict[str, float] = {}  # step -> when its timer started, by the wall clock

    def probe(self, reader: ClusterReader, step: Step[Any]) -> Facts:
        """Read what the health check reads, and the time."""
        return {**self._gate.probe(reader, step), "at": self._clock.wall(), "began": self._began.get(step.id)}

    def decide(self, facts: Facts, step: Step[Any], previous: Previous) -> Decision:
        """Done when the checks pass, and have for the whole time."""
        if step.id not in previous:
            return Needed(f"the cluster must stay healthy for {elapsed(step.params.soak_s)}")
        healthy = self._gate.decide(facts, step, previous)
        if not isinstance(healthy, Done):
            return Needed(healthy.why, again=True)
        end = (facts["began"] or previous[step.id]["at"]) + step.params.soak_s
        if facts["at"] < end:
            return Needed(f"healthy; the other nodes start at {datetime.fromtimestamp(end, UTC):%H:%M:%S} UTC")
        return Done(f"healthy for {elapsed(step.params.soak_s)}")

    def apply(self, writer: ClusterWriter, step: Step[Any], facts: Facts, run: StepContext) -> None:
        """Start the timer: at the step's first start, even in an earlier process, and again after a problem."""
        self._gate.apply(writer, step, facts, run)
        self._began[step.id] = self._clock.wall() if step.id in self._began else run.before["at"]
