"""`runs`."""

from orchestrator.features import Command, Feature

FEATURE = Feature(
    commands=(
        Command("runs", "List runs and show their reports", "commands.runs.cli:runs", has_subcommands=True),
        Command("runs list", "The same as runs", "commands.runs.cli:runs", hidden=True),
        Command("runs show", "Show the report of a run", "commands.runs.cli:show_run"),
        Command("runs follow", "Watch a detached run, or a Job", "commands.runs.cli:follow"),
    ),
)
