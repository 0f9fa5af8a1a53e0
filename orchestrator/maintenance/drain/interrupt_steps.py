"""The step that waits until the workloads of `--interrupt` are back.

With `--interrupt`, the user accepts a workload's downtime: the drain deletes its pods, which bypasses their PDB. The
drain step records in its facts how many Ready pods each such workload had.
"""

from __future__ import annotations

from typing import Any

from orchestrator.engine.actions import Wait
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams, recorded
from orchestrator.kube.protocols import KubeReader
from orchestrator.maintenance.drain.interruption import pods_of_workload
from orchestrator.maintenance.drain.steps import Drain
from orchestrator.messages.text import names


class AwaitInterrupted(Wait):
    """Wait until each workload that a drain interrupted has as many Ready pods as before."""

    name = "workload.await"
    label = "wait for interrupted workloads"

    class Params(StepParams, frozen=True):
        """The workloads, and the drain."""

        workloads: tuple[str, ...]
        drain: str  # the ID of the drain's step
        cordoned: bool  # the node stays cordoned, so workloads that can only run there are not waited for

    class Facts(StepFacts, frozen=True, kw_only=True):
        ready: dict[str, int] = {}  # workload -> its Ready pods
        why: dict[str, str] = {}  # workload -> why a pod is not Ready

    def describe(self, step: Step[Any]) -> str:
        return f"wait until Ready again, if interrupted: {names(step.params.workloads)}"

    def probe(self, reader: KubeReader, step: Step[Params]) -> Facts:
        ready = {}
        why = {}
        for name in step.params.workloads:
            pods = pods_of_workload(reader, name)
            ready[name] = sum(pod.ready for pod in pods)
            for pod in pods:
                if not pod.ready:
                    why[name] = pod.waiting_reason_and_message
        return self.Facts(ready=ready, why=why)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        before = recorded(history, step.params.drain, Drain.Facts) or Drain.Facts()
        ready_before_drain = before.interrupted
        # No other node can run a stranded workload, so it only returns after the uncordon.
        stranded = before.stranded if step.params.cordoned else []
        for name, expected in ready_before_drain.items():
            ready = facts.ready.get(name, 0)
            if ready < expected and name not in stranded:
                status = f"{name} has {ready} of {expected} pods Ready"
                why = facts.why.get(name)
                return Needed(f"{status} ({why})" if why else status)
        if stranded:
            return Done(f"down until {step.node} is uncordoned: {names(stranded)}")
        return Done(f"back: {names(list(ready_before_drain))}" if ready_before_drain else "none was interrupted")
