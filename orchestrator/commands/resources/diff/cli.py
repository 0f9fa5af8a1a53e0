"""`resources diff`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.options import Common, From, Identity
from orchestrator.cli.output import show
from orchestrator.commands.resources import repository
from orchestrator.commands.resources.diff import command as diff_command
from orchestrator.commands.resources.diff import output as diff_output
from orchestrator.errors import BadUsage
from orchestrator.messages import suggest

#: Exit code of a comparison that finds differences.
DIFFERENT = 3


@command(
    "orchestrator resources diff before after",
    "orchestrator resources diff last --live",
    ssh=True,
    exits={0: "No differences", DIFFERENT: "There are differences", 40: "A stored export is damaged or unreadable"},
)
def diff(
    before: Annotated[
        str,
        typer.Argument(
            metavar="BEFORE", help="An export, a directory of manifests, a stored export's name, or `last`."
        ),
    ],
    after: Annotated[
        str | None, typer.Argument(metavar="AFTER", help="The export to compare with. Omit it with --live.")
    ] = None,
    live: Annotated[bool, typer.Option("--live", help="Compare with the running cluster.")] = False,
    identity: Identity = None,
    source: From = None,
    *,
    common: Common,
) -> None:
    """Compare two exports, or an export with the cluster.

    Secret values are never shown.
    """
    has_second_export = after is not None
    if has_second_export == live:  # both or neither
        raise BadUsage(
            "pass either a second export or --live", remedy=suggest.orchestrator("resources diff", before, "--live")
        )
    app = create_app(common, retry_timeout_s=repository.RETRY_TIMEOUT_S)
    destinations = source or ()
    identities = identity or ()
    with repository.open_export(app, before, destinations, identities) as old:
        if after is None:
            difference = diff_command.diff_live(app, old)
        else:
            with repository.open_export(app, after, destinations, identities) as new:
                difference = diff_command.diff(old, new)
    show(common.output, diff_output.document(difference), diff_output.difference(difference), verbatim=True)
    if not difference.same:
        raise typer.Exit(DIFFERENT)
