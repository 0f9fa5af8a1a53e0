"""`orchestrator node lost` and `orchestrator node found`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.completion import complete_nodes
from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Common
from orchestrator.cli.output import warn
from orchestrator.commands.node.lost import command as losses
from orchestrator.commands.node.lost import plan as planner
from orchestrator.kube.durations import duration
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed

Node = Annotated[str, typer.Argument(metavar="NODE", help="The node's name.", autocompletion=complete_nodes)]


@command(
    "orchestrator node lost node-3 --fenced --dry-run",
    "orchestrator node lost node-3 --fenced",
    ssh=True,
    makes_changes=True,
    exits={30: "Pods or volumes did not move in time; the run can be resumed"},
)
def lost(
    node: Node,
    fenced: Annotated[
        bool, typer.Option("--fenced", help="Confirm that the machine is powered off, and will stay off.")
    ] = False,
    timeout: Annotated[
        str,
        typer.Option("--timeout", metavar="DURATION", help="How long to wait for pods and volumes. 0 means no limit."),
    ] = "10m",
    *,
    common: Common,
) -> None:
    """Move the pods and volumes off a dead machine.

    Kubernetes keeps waiting for such a machine, so StatefulSet pods and their volumes never move. This command checks
    that SSH and the kubelet do not respond, sets the out-of-service taint, and waits until the workloads are ready on
    other nodes.

    A machine with a broken network does not respond either, but still writes to its volumes. So turn its power off
    first, and confirm that with --fenced. If it comes back later, run `orchestrator node found NODE`.
    """
    timeout_s = duration(timeout, "--timeout") or None
    app = create_app(common)
    (name,) = NodeSelection(nodes=[node]).resolve(app)
    prepared = losses.prepare(app, name, fenced=fenced, timeout_s=timeout_s)
    for unmanaged in prepared.unmanaged_pods:  # pods that no controller will recreate
        consequence = unmanaged.on_node_loss.text
        warn(f"warning: {unmanaged.pod.key}: {unmanaged.why}: {consequence}")
    # Read before the run: if that fails because the API is down, its result must still be shown.
    member = losses.etcd_member(app, name)
    advice = [losses.etcd_advice(app, member)] if member else []

    outcome = perform.run_plan(app, prepared.plan, summary=losses.summary(name, app.cluster_label))

    json_fields = {
        "lost": {"unmanaged": [each.pod.key for each in prepared.unmanaged_pods], "etcdMember": member or None}
    }
    if not outcome.exit_code:
        advice += losses.return_advice(app, name)
    result_lines = [
        f"Moved the pods and volumes off {name} in {elapsed(outcome.took_s)}.",
        f"If the machine comes back: {suggest.orchestrator('node found', name)}",
    ]
    result_text = "\n".join(result_lines) if outcome.run else ""
    perform.finish(
        app,
        outcome,
        common.output,
        "evacuated",
        json_fields=json_fields,
        result_text=result_text,
        footer="\n".join(advice),
    )


@command("orchestrator node found node-3 --dry-run", "orchestrator node found node-3", ssh=True, makes_changes=True)
def found(node: Node, *, common: Common) -> None:
    """Return a node to service after `node lost`, if its machine has come back.

    The command waits until the node is Ready and has stopped the pods that were deleted while it was down. Then it
    removes the out-of-service taint. A cordoned node stays cordoned.
    """
    app = create_app(common)
    (name,) = NodeSelection(nodes=[node]).resolve(app)
    outcome = perform.run_plan(app, planner.return_to_service(name))
    perform.finish(
        app, outcome, common.output, "returned", footer="" if outcome.exit_code else losses.describe(app, name)
    )
