"""`resources list`."""

from orchestrator.features import Command, Feature

FEATURE = Feature(
    commands=(
        Command(
            "resources list",
            "List stored exports, newest first",
            "commands.resources.list.cli:listing",
        ),
    )
)
