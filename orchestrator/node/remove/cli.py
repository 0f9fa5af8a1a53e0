"""`orchestrator node remove`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import DrainFlags, drain_params
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Common, Nodes
from orchestrator.cli.output import say, warn
from orchestrator.kube.durations import duration
from orchestrator.node.remove import command as removals
from orchestrator.node.remove.plan import RemoveRequest


@command("orchestrator node remove node-3 --dry-run", ssh=True, changes=True)
def remove(
    nodes: Nodes = None,
    unreachable: Annotated[
        bool, typer.Option("--unreachable", help="The host does not answer: remove its etcd member and Node only.")
    ] = False,
    *,
    drains: DrainFlags,
    common: Common,
) -> None:
    """Remove nodes from the cluster for good, one after another.

    Each node is drained. A control plane's etcd member leaves while the others keep their quorum. Then `kubeadm reset`
    cleans the host, and the Node object is deleted. The host can join again with `orchestrator node add`.

    You are always asked first. `orchestrator release RUN` uncordons the nodes that are still whole.
    """
    NodeSelection(nodes=nodes, selector="").check()
    app = application(common)
    names = NodeSelection(nodes=nodes).resolve(app)
    timeout_s = duration(drains.drain_timeout, "--drain-timeout") or None
    request = RemoveRequest(app.owner, drain_params(drains), timeout_s)
    prepared = removals.prepare(app, names, request, say, unreachable=unreachable)
    for warning in prepared.warnings:
        warn(warning)
    perform.carry_out(app, prepared.plan, common.output, "removed")
