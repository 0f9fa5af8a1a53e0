"""Remove the pods that fail on an upgraded node, and whose PDB would keep them there.

Source: `pkg/registry/core/pod/storage/eviction.go`: by default, a pod that is not Ready may only be evicted while
enough others are. If the node is why they fail, that never happens. Deleting them costs no availability.
"""

from __future__ import annotations

from typing import Any

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import RunOnce, StepContext
from orchestrator.engine.plan import Decision, History, Needed, Step, StepFacts, StepParams
from orchestrator.kube.model import IMAGE_ERRORS, START_ERRORS, Pod
from orchestrator.maintenance.drain.rules.classification import classify_pods
from orchestrator.maintenance.drain.rules.filters import PodAction
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.health.gates.excuses import has_crashed_repeatedly
from orchestrator.messages.text import names

_REQUEST_TIMEOUT_S = 30.0
_FAILURES = IMAGE_ERRORS | START_ERRORS | {"CrashLoopBackOff"}


def stuck_pods(reader: ClusterReader, node: str, drain: DrainParams, now: float) -> list[str]:
    """Return the failing pods that a drain would evict if their PDBs allowed it."""
    classified = classify_pods(reader, node, drain, now)
    closed = [budget for budget in classified.budgets if not budget.allowed]
    failing = (verdict.pod for verdict in classified.having(PodAction.EVICT) if _is_failing(verdict.pod))
    return [pod.key for pod in failing if any(budget.covers(pod) for budget in closed)]


def _is_failing(pod: Pod) -> bool:
    """Whether a container crashes or cannot start. One that runs and is not Ready may be catching up with its peers."""
    is_guarded = pod.phase == "Running" and pod.deleting_since is None  # PDBs do not apply to the others
    fails = pod.waiting_reason in _FAILURES or has_crashed_repeatedly(pod)  # between crashes, it is not waiting
    return is_guarded and pod.controller is not None and not pod.ready and fails


class DeleteFailingPods(RunOnce):
    """Delete the pods that the plan has listed, if they are still failing. The drain then waits until they are gone."""

    name = "pods.delete_failing"
    label = "delete failing pods"

    class Params(StepParams, frozen=True):
        pods: tuple[str, ...]  # as `namespace/name`
        grace_period_s: int | None = None  # None keeps each pod's own

    def decide(self, facts: StepFacts, step: Step[Params], history: History) -> Decision:
        return Needed(names(step.params.pods))

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        for pod in writer.pods_on(step.node).pods:
            if pod.key in step.params.pods and _is_failing(pod):
                run.guard()
                # If this fails, the drain says which PDB it waits for.
                writer.delete(pod, grace_s=step.params.grace_period_s, timeout_s=_REQUEST_TIMEOUT_S)

    def result(self, facts: StepFacts, step: Step[Any]) -> str:
        return "requested"
