"""`cordon`."""

from __future__ import annotations

from orchestrator.cli import perform
from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Common, IgnoredNamespace, Reason
from orchestrator.commands.cordon import plan as planners


@command(
    "orchestrator cordon node-1 --reason 'disk is failing'",
    "orchestrator cordon -l zone=a --skip-node node-3",
    makes_changes=True,
)
def cordon(
    selection: NodeSelection,
    reason: Reason = "",
    _namespace: IgnoredNamespace = "",
    *,
    common: Common,
) -> None:
    """Mark nodes unschedulable, and record who did it and why. Running pods are not affected."""
    selection.check()
    app = create_app(common, yes=common.yes or selection.by_name)  # like kubectl, do not ask about named nodes
    names = selection.resolve(app)
    perform.run_and_finish(app, planners.cordon(names, owner=app.owner, reason=reason), common.output, "cordoned")
