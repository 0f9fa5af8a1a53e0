"""The confirmation and the last lines of `etcd replace-member`."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from orchestrator import suggest
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.commands.etcd.replace_member.steps import PromoteLearner, SetDataAside, StopComponents
from orchestrator.commands.etcd.restore.summary import layout
from orchestrator.engine.plan import Plan
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.output.text import wrap_to_terminal
from orchestrator.text import elapsed


def summary(plan: Plan, accepted: Collection[str], exposed: Sequence[str] = ()) -> str:
    """Return the text above the confirmation. `exposed` are the workloads that depend on the node's API server."""
    node = next(plan.steps_of(PromoteLearner.Params)).node
    stopped = {name for step in plan.steps_of(StopComponents.Params) for name in step.params.names}
    stops_api_server = API_SERVER in stopped
    steps = [f"Back up etcd from {step.node}" for step in plan.steps_of(TakeSnapshot.Params)]
    only_needs_promotion = not stopped  # the node already has a running learner
    if not only_needs_promotion:
        stop = f"Stop {'the control plane and etcd' if stops_api_server else 'etcd'} on {node}"
        # A member that serves a different cluster stops first, because every write that it accepts is lost.
        stops_before_backup = next(plan.steps()).action == StopComponents.name
        if stops_before_backup:
            steps = [stop, *steps, f"Move the data on {node} aside"]
        else:
            steps.append(f"{stop}, and move its data aside")
        steps.append("Remove the old member, and add a learner (no undo from here on)")
    steps.append("Promote the learner once it is in sync")
    downtime = f"only the API server on {node}, until the new member votes" if stops_api_server else "none"
    head = [plan.title, f"Downtime:  {downtime}"]
    head += [f"Data:      {step.params.data_dir} on {node}" for step in plan.steps_of(SetDataAside.Params)]
    if exposed:
        head += wrap_to_terminal(
            f"Workload downtime: {', '.join(exposed)}, once {node} is NotReady without its API server", 2
        )
    return layout(head, steps, accepted)


def result_text(plan: Plan, run: str, took_s: float) -> str:
    """Return the last lines of a successful replacement."""
    node = next(plan.steps_of(PromoteLearner.Params)).node
    lines = [
        f"Replaced the etcd member on {node} in {elapsed(took_s)}. It is in sync, and votes.",
        f"Backup: the pre-replace snapshot in `{suggest.orchestrator('etcd list')}`",
    ]
    if any(plan.steps_of(SetDataAside.Params)):
        lines.append(f"To delete the old data on {node}: {suggest.orchestrator('etcd cleanup', run)}")
    return "\n".join(lines)
