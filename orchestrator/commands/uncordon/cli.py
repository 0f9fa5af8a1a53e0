"""`uncordon`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Accept, Common, IgnoredNamespace
from orchestrator.errors import ApiForbidden
from orchestrator.maintenance.declared_checks import parse_accept
from orchestrator.maintenance.drain import plan as planners
from orchestrator.maintenance.drain.cordon_steps import FOREIGN_CORDON
from orchestrator.maintenance.drain.moves.give_back import moving_pods

ForceOwner = Annotated[
    bool, typer.Option("--force-owner", hidden=True, help=f"The old spelling of --accept {FOREIGN_CORDON.name}.")
]


@command(
    "orchestrator uncordon node-1",
    "orchestrator uncordon -l zone=a",
    f"orchestrator uncordon node-1 --accept {FOREIGN_CORDON.name}",
    makes_changes=True,
    exits={20: "Somebody else cordoned a node; nothing was changed"},
)
def uncordon(
    selection: NodeSelection,
    accept: Accept = None,
    force_owner: ForceOwner = False,
    _namespace: IgnoredNamespace = "",
    *,
    common: Common,
) -> None:
    """Mark nodes schedulable again. Evicted pods are not moved back.

    To remove a cordon that somebody else set, pass --accept ForeignCordon.
    """
    force_owner |= FOREIGN_CORDON.is_accepted(parse_accept("uncordon", accept))
    selection.check()
    app = create_app(common, yes=common.yes or selection.by_name)  # like kubectl, do not ask about named nodes
    names = selection.resolve(app)
    # To start a replacement before an eviction, a drain detaches the old pod from its ReplicaSet. If it was
    # interrupted, such pods remain. The plan cleans them up on the nodes in `moving`.
    try:
        moving = [name for name in names if moving_pods(app.reader, name)]
    except ApiForbidden:  # uncordon anyway; `status` reports pods that stay detached
        moving = []
    excluded = {}  # node -> the run that took it out of load balancers
    for name in names:
        if exclusion := app.reader.node(name).exclusion:
            excluded[name] = exclusion.run
    plan = planners.uncordon(names, owner=app.owner, force_owner=force_owner, moving=moving, excluded=excluded)
    perform.run_and_finish(app, plan, common.output, "uncordoned")
