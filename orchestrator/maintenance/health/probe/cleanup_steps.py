"""Remove the objects that a run left when it was killed during a probe: a test of a node with a temporary pod."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

from orchestrator.engine.actions import RunOnce, StepContext
from orchestrator.engine.plan import Decision, History, Lane, Needed, Plan, Step, StepFacts, StepParams, Wave, recorded
from orchestrator.kube.model import PROBE_LABEL, Pod

if TYPE_CHECKING:
    from orchestrator.cluster.protocols import ClusterWriter

_OWNER_PREFIX = "run-"


class ProbeMark(StepFacts, frozen=True, kw_only=True):
    """A note that a step writes before it creates probe objects, and again once it has deleted them."""

    objects_may_exist: bool = False


def probe_owner(run: str, step_id: str) -> str:
    """Return the label value of a step's probe objects. It is also the name of the step's `ProbeMark`."""
    digest = hashlib.sha256(f"{run} {step_id}".encode()).hexdigest()
    return f"{_OWNER_PREFIX}{digest[:16]}"


def is_probe_of_a_run(pod: Pod) -> bool:
    """Return whether a run created this probe pod. Commands that only read create theirs without the cluster's lock."""
    return pod.labels.get(PROBE_LABEL, "").startswith(_OWNER_PREFIX)


def may_have_objects(history: History, owner: str) -> bool:
    """Return whether a probe has begun, and has not cleaned up."""
    mark = recorded(history, owner, ProbeMark)
    return mark is not None and mark.objects_may_exist


def remove_probes(run: str, plan: Plan, history: History) -> tuple[Wave, ...]:
    """Return the waves that an undo needs for the run's unfinished probes."""
    waves = []
    for step in plan.steps():
        owner = probe_owner(run, step.id)
        if may_have_objects(history, owner):
            params = RemoveProbe.Params(owner=owner, undone_run=run)
            step_id = f"0/{step.node}/{RemoveProbe.name}:{owner}"  # WAVE/NODE/ACTION; `owner` makes it unique
            removal = Step(step_id, RemoveProbe.name, step.node, params, timeout_s=120.0)
            waves.append(Wave((Lane(step.node, (removal,)),)))
    return tuple(waves)


class RemoveProbe(RunOnce):
    """Delete the pods and the Service of one step's probe."""

    name = "probe.remove"
    label = "delete probe pods"

    class Params(StepParams, frozen=True):
        owner: str

    def decide(self, facts: StepFacts, step: Step[Params], history: History) -> Decision:
        return Needed("the run was stopped during a probe")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        run.guard()
        writer.probes().delete(step.params.owner)
