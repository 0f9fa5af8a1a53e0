"""The step between the first nodes and the others: the cluster must stay healthy for a while."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import msgspec

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import StepContext, Tools, Wait
from orchestrator.engine.plan import Decision, Done, Needed, Previous, Step, StepFacts, recorded
from orchestrator.maintenance.health.steps import HealthGate
from orchestrator.text import elapsed


class Soak(Wait):
    """Wait until all checks have passed for the soak time. A problem restarts the timer; resuming does not."""

    name = "cluster.soak"
    label = "soak"

    class Params(HealthGate.Params, frozen=True, kw_only=True):
        """How long the checks must pass."""

        soak_s: float

    class Facts(StepFacts, frozen=True, kw_only=True):
        health: HealthGate.Facts = msgspec.field(default_factory=HealthGate.Facts)
        at: float = 0.0  # the time of the probe, by the wall clock
        began: float | None = None  # when the timer started in this process

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._gate = HealthGate(self.tools)
        self._began: dict[str, float] = {}  # step -> when its timer started, by the wall clock

    def describe(self, step: Step[Any]) -> str:
        return f"the cluster must stay healthy for {elapsed(step.params.soak_s)}"

    def probe(self, reader: ClusterReader, step: Step[Any]) -> Facts:
        """Read what the health check reads, and the time."""
        return self.Facts(health=self._gate.probe(reader, step), at=self.clock.wall(), began=self._began.get(step.id))

    def decide(self, facts: Facts, step: Step[Any], previous: Previous) -> Decision:
        """Done when the checks pass, and have for the whole time."""
        first = recorded(previous, step.id, self.Facts)
        if first is None:
            return Needed(self.describe(step))
        healthy = self._gate.decide(facts.health, step, previous)
        if not isinstance(healthy, Done):
            return Needed(healthy.why, again=True)
        end = (facts.began or first.at) + step.params.soak_s
        if facts.at < end:
            return Needed(f"healthy; the other nodes start at {datetime.fromtimestamp(end, UTC):%H:%M:%S} UTC")
        return Done(f"healthy for {elapsed(step.params.soak_s)}")

    def apply(self, writer: ClusterWriter, step: Step[Any], facts: Facts, run: StepContext) -> None:
        """Start the timer: at the step's first start, even in an earlier process, and again after a problem."""
        self._gate.apply(writer, step, facts.health, run)
        self._began[step.id] = self.clock.wall() if step.id in self._began else run.first_facts(facts).at
