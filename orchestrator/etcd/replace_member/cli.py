"""`orchestrator etcd replace-member`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.options import PATIENCE_S, Common
from orchestrator.cli.output import say, warn
from orchestrator.errors import BadUsage
from orchestrator.etcd.replace_member import command as replacements
from orchestrator.etcd.replace_member import plan as planner
from orchestrator.etcd.restore.command import cleanup_plan


@command("orchestrator etcd replace-member cp-2 --dry-run", ssh=True, changes=True)
def replace_member(
    node: Annotated[str, typer.Argument(metavar="NODE", help="The control plane whose member is lost.")] = "",
    accept: Annotated[
        list[str] | None,
        typer.Option("--accept", metavar="WHAT", help="Do not refuse: healthy-member, no-spare, failed-preflight."),
    ] = None,
    confirm: Annotated[
        str, typer.Option("--confirm", metavar="RUN", help="Delete the old data of a successful replacement.")
    ] = "",
    *,
    common: Common,
) -> None:
    """Replace a lost or damaged etcd member, while the other members serve.

    First a snapshot of a healthy member is taken. Then etcd stops on the control plane, and its data are moved aside.
    The old member is removed, and a new one is added as a learner, which becomes a voter once it is in sync.

    Until the old member is removed, `orchestrator release RUN` starts it again; after that, `orchestrator resume RUN`
    completes the replacement. --confirm RUN deletes the old data.
    """
    app = application(common, patience_s=PATIENCE_S)
    if bool(node) == bool(confirm):
        raise BadUsage("name a control plane, or a run with --confirm", remedy="kubectl get nodes; orchestrator runs")
    if confirm:
        plan = cleanup_plan(app, confirm, planner.KIND, planner.confirm)
        perform.carry_out(app, plan, common.output, "confirmed")
        return
    prepared = replacements.prepare(app, node.removeprefix("node/").removeprefix("nodes/"), tuple(accept or ()), say)
    for warning in prepared.warnings:
        warn(warning)
    perform.carry_out(app, prepared.plan, common.output, "cared for")
