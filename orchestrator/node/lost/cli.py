"""`orchestrator node lost` and `orchestrator node found`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Common, complete_nodes
from orchestrator.cli.output import warn
from orchestrator.kube.durations import duration
from orchestrator.node.lost import command as losses
from orchestrator.node.lost import plan as planner

Node = Annotated[str, typer.Argument(metavar="NODE", help="Name of the node.", autocompletion=complete_nodes)]


@command("orchestrator node lost node-3 --fenced", ssh=True, changes=True)
def lost(
    node: Node,
    fenced: Annotated[bool, typer.Option("--fenced", help="The machine's power is off, and stays off.")] = False,
    timeout: Annotated[
        str, typer.Option("--timeout", metavar="DURATION", help="Time for pods and volumes to move. 0: no limit.")
    ] = "10m",
    *,
    common: Common,
) -> None:
    """Move the pods and volumes of a machine that will not come back.

    Kubernetes itself waits for such a machine: pods of StatefulSets and their volumes never move. This command first
    checks that nothing answers there: SSH, the kubelet, its lease. A machine whose network is cut does not answer
    either, but still writes to its volumes. So turn its power off, and say so with --fenced.

    The command ends when the applications are whole on other nodes. `orchestrator node found` takes the node back.
    """
    timeout_s = duration(timeout, "--timeout") or None
    app = application(common)
    (name,) = NodeSelection(nodes=[node]).resolve(app)
    prepared = losses.prepare(app, name, fenced=fenced, timeout_s=timeout_s)
    for pod in prepared.gone:
        warn(f"{pod.pod.key}: {pod.why}: {pod.lost.text}")
    outcome = perform.run_plan(app, prepared.plan)
    member = losses.etcd_member(app, name)
    more = {"lost": {"unmanaged": [pod.pod.key for pod in prepared.gone], "etcdMember": member or None}}
    advice = [losses.etcd_advice(app, member)] if member else []
    advice += [] if outcome.exit_code else losses.return_advice(app, name)
    perform.finish(app, outcome, common.output, "evacuated", more=more, text="\n".join(advice))


@command("orchestrator node found node-3", ssh=True, changes=True)
def found(node: Node, *, common: Common) -> None:
    """Take a node back that was given up with `node lost`, when it has returned after all.

    The node takes pods again as soon as it is Ready and has ended the pods that were deleted meanwhile. A cordon stays.
    """
    app = application(common)
    (name,) = NodeSelection(nodes=[node]).resolve(app)
    outcome = perform.run_plan(app, planner.take_back(name))
    perform.finish(
        app, outcome, common.output, "returned", text="" if outcome.exit_code else losses.describe(app, name)
    )
