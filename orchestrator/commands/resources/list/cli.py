"""`resources list`."""

from __future__ import annotations

from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.options import Common, From, Quiet
from orchestrator.cli.output import show
from orchestrator.commands.resources import repository
from orchestrator.commands.resources.list import output
from orchestrator.maintenance.backups.repository import Repository


@command(
    "orchestrator resources list",
    "orchestrator resources list --from s3://backups/prod -o wide",
    ssh=True,
    exits={40: "A destination or a record is unreadable"},
)
def listing(source: From = None, quiet: Quiet = False, *, common: Common) -> None:
    """List the exports at all destinations, newest first, and report missing or truncated archives."""
    app = create_app(common, quiet=quiet, retry_timeout_s=repository.RETRY_TIMEOUT_S)
    destinations = Repository(app, source or ())
    catalogue = repository.read(destinations)
    if quiet:  # a damaged archive does not fail the command, but must still be shown
        text = output.attention(catalogue)
    else:
        text = output.text(catalogue, app.clock.wall(), destinations.urls, wide=common.wide)
    show(common.output, output.document(catalogue), text)
    if catalogue.failed:
        raise catalogue.failed[0].error
