"""`version`."""

from __future__ import annotations

from orchestrator import __version__
from orchestrator.cli.declare import command
from orchestrator.cli.output import write


@command("orchestrator version", reads_settings=False)
def version() -> None:
    """Show the version."""
    write(f"orchestrator {__version__}\n")
