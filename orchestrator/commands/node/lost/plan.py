"""Plans that mark a node as lost, and return it to service.

A node is lost if its machine is dead. The out-of-service taint lets Kubernetes move its pods and volumes without the
kubelet. That is only safe if the machine is `fenced`: the operator has confirmed that its power is off.
"""

from __future__ import annotations

from orchestrator.commands.node.lost.steps import ClearOutOfService, SetOutOfService, WaitForFailover
from orchestrator.engine.plan import History, Plan, PlanBuilder, read_facts

KIND = "node-lost"
#: Seconds to check that the machine does not respond, and to set the taint.
TAINT_S = 120.0
#: Seconds for a returned kubelet to stop the pods that were deleted while it was down.
RETURN_S = 300.0


def mark_lost(node: str, *, fenced: bool, applications: tuple[str, ...], timeout_s: float | None) -> Plan:
    """Take the node out of service, and wait until its pods and volumes have moved."""
    build = PlanBuilder()
    build.add(node, SetOutOfService.Params(fenced=fenced), TAINT_S)
    build.add(node, WaitForFailover.Params(applications=applications), timeout_s)
    return build.plan(KIND, f"mark {node} as lost")


def return_to_service(node: str) -> Plan:
    """Let a returned node accept pods again."""
    build = PlanBuilder()
    build.add(node, ClearOutOfService.Params(), RETURN_S)
    return build.plan("node-found", f"return {node} to service")


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Remove the taint that `run` set."""
    build = PlanBuilder(undone_run=run)
    for step in plan.steps_of(SetOutOfService.Params):
        # The recorded facts are from before the step, so a taint that was already there stays.
        if step.id in history and not read_facts(history[step.id], SetOutOfService.Facts).tainted:
            build.add(step.node, ClearOutOfService.Params(), RETURN_S)
    return build.plan("release", f"release {run}")  # "release" is the stored kind of an undo
