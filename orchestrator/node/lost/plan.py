"""Plans that give up a lost node, and take it back."""

from __future__ import annotations

from orchestrator.engine.plan import Past, Plan, PlanBuilder
from orchestrator.node.lost.steps import FollowParams, TakeBackParams, TakeOutParams

KIND = "node-lost"
#: Seconds to ask the machine, and to change the node.
TAINT_S = 120.0
#: Seconds for a kubelet that is back to end the pods that were deleted meanwhile.
RETURN_S = 300.0


def give_up(node: str, *, fenced: bool, applications: tuple[str, ...], timeout_s: float | None) -> Plan:
    """Take the node out of service, and follow until its pods and volumes have moved."""
    build = PlanBuilder()
    build.add(node, TakeOutParams(fenced=fenced), TAINT_S)
    build.add(node, FollowParams(applications=applications), timeout_s)
    return build.plan(KIND, f"give up {node}")


def take_back(node: str) -> Plan:
    """Let a node that has returned take pods again."""
    build = PlanBuilder()
    build.add(node, TakeBackParams(), RETURN_S)
    return build.plan("node-found", f"take back {node}")


def undo(run: str, plan: Plan, previous: Past) -> Plan:
    """Take back the node that `run` took out of service."""
    build = PlanBuilder(of_run=run)
    for step in plan.steps_of(TakeOutParams):
        if step.id in previous and not previous[step.id]["out"]:
            build.add(step.node, TakeBackParams(), RETURN_S)
    return build.plan("release", f"release {run}")
