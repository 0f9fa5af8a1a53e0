"""`orchestrator etcd replace-member`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator import suggest
from orchestrator.cli import perform
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.options import PATIENCE_S, Common, DryRunChoice
from orchestrator.cli.output import say, warn
from orchestrator.errors import BadUsage
from orchestrator.etcd.replace_member import command as replacements
from orchestrator.etcd.replace_member import plan as planner
from orchestrator.etcd.replace_member.output import result_text
from orchestrator.etcd.restore import cleanup as cleanups


@command(
    "orchestrator etcd replace-member cp-2 --dry-run",
    "orchestrator etcd replace-member cp-2",
    ssh=True,
    changes=True,
)
def replace_member(
    node: Annotated[str, typer.Argument(metavar="NODE", help="The node whose etcd member is lost or damaged.")] = "",
    accept: Annotated[
        list[str] | None,
        typer.Option(
            "--accept",
            metavar="NAME",
            help="Override a safety check: HealthyMember, NoSpare or FailedPreflight. Can be repeated.",
        ),
    ] = None,
    confirm: Annotated[
        str, typer.Option("--confirm", metavar="RUN", hidden=True, help="The old name of `etcd cleanup RUN`.")
    ] = "",
    *,
    common: Common,
) -> None:
    """Replace a lost or damaged etcd member while the other members keep serving.

    The command backs up a healthy member, stops etcd on the node, and moves its data aside. Then it removes the old
    member, and adds a new one as a learner, which is promoted once it is in sync.

    `orchestrator undo RUN` works until the old member is removed. After that, only `orchestrator resume RUN` does.
    `orchestrator etcd cleanup RUN` deletes the old data.
    """
    app = application(common, patience_s=PATIENCE_S)
    if bool(node) == bool(confirm):
        problem = "a node cannot be combined with --confirm" if confirm else "no node was given"
        raise BadUsage(
            problem, remedy=f"pass the node of the lost member. To find it: {suggest.orchestrator('etcd status')}"
        )
    if confirm:
        plan = cleanups.cleanup_plan(app, confirm, [planner.KIND])
        outcome = perform.run_plan(app, plan, summary=cleanups.summary(plan, app.cluster_label))
        text = "" if outcome.exit_code else cleanups.result_text(plan, has_run=bool(outcome.run))
        perform.finish(app, outcome, common.output, "confirmed", shown="cleaned up", table=text)
        return
    prepared = replacements.prepare(app, node.removeprefix("node/").removeprefix("nodes/"), tuple(accept or ()), say)
    for warning in prepared.warnings:
        warn(f"warning: {warning}")
    if common.dry_run is not DryRunChoice.NONE:  # a dry run asks for no confirmation, which would show the summary
        say(prepared.summary_for(app.cluster_label))
    outcome = perform.run_plan(app, prepared.plan, summary=prepared.summary_for(app.cluster_label))
    text = result_text(prepared.plan, outcome.run, outcome.took_s) if outcome.run else ""
    perform.finish(app, outcome, common.output, "cared for", shown="repaired", table=text)
