"""The confirmation and the last lines of `etcd replace-member`."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.commands.etcd.replace_member.steps import PromoteLearner, SetDataAside, StopComponents
from orchestrator.commands.etcd.restore.summary import layout
from orchestrator.engine.plan import Plan
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed
from orchestrator.output.text import wrap_to_terminal


def summary(plan: Plan, accepted: Collection[str], exposed: Sequence[str] = ()) -> str:
    """Return the text above the confirmation. `exposed` are the workloads that depend on the node's API server."""
    node = next(plan.steps_of(PromoteLearner.Params)).node
    stops_api_server = any(API_SERVER in step.params.names for step in plan.steps_of(StopComponents.Params))
    downtime = f"only the API server on {node}, until the new member votes" if stops_api_server else "none"
    head = [plan.title, f"Downtime:  {downtime}"]
    head += [f"Data:      {step.params.data_dir} on {node}" for step in plan.steps_of(SetDataAside.Params)]
    if exposed:
        head += wrap_to_terminal(
            f"Workload downtime: {', '.join(exposed)}, once {node} is NotReady without its API server", 2
        )
    return layout(head, _describe_steps(plan, node, stops_api_server=stops_api_server), accepted)


def _describe_steps(plan: Plan, node: str, *, stops_api_server: bool) -> list[str]:
    backups = [f"Back up etcd from {step.node}" for step in plan.steps_of(TakeSnapshot.Params)]
    stop = f"Stop the control plane and etcd on {node}" if stops_api_server else f"Stop etcd on {node}"
    swap = "Remove the old member, and add a learner (no undo from here on)"
    promote = "Promote the learner once it is in sync"

    already_has_learner = not any(plan.steps_of(StopComponents.Params))
    if already_has_learner:
        return [*backups, promote]
    # A member that serves a different cluster stops first, because every write that it accepts is lost.
    stops_before_backup = next(plan.steps()).action == StopComponents.name
    if stops_before_backup:
        return [stop, *backups, f"Move the data on {node} aside", swap, promote]
    return [*backups, f"{stop}, and move its data aside", swap, promote]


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
