"""The plan of `resources restore`: a wave for each group of kinds; and the plan for `undo`.

These steps run on no node: `step.node` is the name of their wave.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from orchestrator.commands.resources.restore.order import NAMESPACES, WAVES
from orchestrator.commands.resources.restore.steps import ApplyObjects, DiscardCopies, FinishRestore
from orchestrator.engine.plan import History, Plan, PlanBuilder

KIND = "resources-restore"
#: Owner references are set last, because they need the new UIDs of the restored owners.
FINAL_WAVE = "owners"


def restore(counts: Mapping[str, int], *, existing: str, name: str, title: str, created: Sequence[str]) -> Plan:
    """Restore the objects of one wave after the other.

    `counts` has the number of objects of each wave, and `created` the namespaces that the run creates.
    `existing` is the value of `--existing`. The objects are not in the plan: the steps read them from a local
    directory called `name`.
    """
    build = PlanBuilder(plan=name)
    for wave in WAVES:
        if counts.get(wave):
            build.add(wave, ApplyObjects.Params(objects=counts[wave], existing=existing), timeout_s=None)
    build.add(FINAL_WAVE, FinishRestore.Params(created=tuple(created)), timeout_s=None)
    return build.plan(KIND, title)


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Delete the copies of the objects on this machine. The objects in the cluster stay."""
    build = PlanBuilder(undone_run=run)
    finish = next(plan.steps_of(FinishRestore.Params)).params
    # The result of the undo suggests deleting the new namespaces, if the run got far enough to create them.
    namespaces_started = any(step.node == NAMESPACES and step.id in history for step in plan.steps())
    build.add(
        FINAL_WAVE,
        DiscardCopies.Params(plan=finish.plan, created=finish.created if namespaces_started else ()),
        timeout_s=None,
    )
    return build.plan("release", f"undo {run}")  # `release` is the stored name of an undo
