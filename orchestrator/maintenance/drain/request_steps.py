"""The undo step that withdraws the EvictionRequests of a drain.

With `--eviction-requests`, a drain creates an EvictionRequest object for each pod, and controllers carry it out. Those
objects outlive a killed run.
"""

from __future__ import annotations

from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.kube.protocols import KubeReader, KubeWriter
from orchestrator.maintenance.drain.eviction_requests import withdraw
from orchestrator.output.text import count


class WithdrawRequests(Converge):
    """The undo step that withdraws requests. Otherwise Kubernetes would keep evicting pods after the run."""

    name = "node.withdraw_requests"
    label = "withdraw EvictionRequests"

    class Params(StepParams, frozen=True):
        """Withdraw the eviction requests of a drain."""

    class Facts(StepFacts, frozen=True, kw_only=True):
        requests: int  # the number of EvictionRequests for pods of the node

    def probe(self, reader: KubeReader, step: Step[Params]) -> Facts:
        return self.Facts(requests=len(reader.eviction_requests(step.node) or ()))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Return Needed while a request for a pod of the node exists."""
        return Needed(count(facts.requests, "EvictionRequest")) if facts.requests else Done("there are none")

    def apply(self, writer: KubeWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        withdraw(writer, step.node, run)
