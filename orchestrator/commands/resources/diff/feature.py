"""`resources diff`."""

from orchestrator.features import Command, Feature

FEATURE = Feature(
    commands=(
        Command("resources diff", "Compare two exports, or one with the cluster", "commands.resources.diff.cli:diff"),
    )
)
