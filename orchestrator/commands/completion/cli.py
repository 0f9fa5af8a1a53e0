"""`completion`."""

from __future__ import annotations

import contextlib
import io
import os
from enum import StrEnum
from typing import Annotated

import typer

from orchestrator.cli.declare import command
from orchestrator.cli.output import write


class Shell(StrEnum):
    """A shell for which there is a completion script."""

    BASH = "bash"
    ZSH = "zsh"
    FISH = "fish"


@command(
    "source <(orchestrator completion bash)                 # in ~/.bashrc",
    "source <(orchestrator completion zsh)                  # in ~/.zshrc",
    "orchestrator completion fish > ~/.config/fish/completions/orchestrator.fish",
    reads_settings=False,
)
def completion(context: typer.Context, shell: Annotated[Shell, typer.Argument(metavar="bash|zsh|fish")]) -> None:
    """Print a shell completion script.

    `kubectl orchestrator` uses kubectl's own completion, and does not need this script.
    """
    # typer prints the script, and exits, if it is started with this variable.
    os.environ["_ORCHESTRATOR_COMPLETE"] = f"source_{shell}"
    with contextlib.redirect_stdout(io.StringIO()) as script, contextlib.suppress(SystemExit):
        context.find_root().command.main([], prog_name="orchestrator")
    del os.environ["_ORCHESTRATOR_COMPLETE"]
    write(f"{script.getvalue().strip()}\n")
