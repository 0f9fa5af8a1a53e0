"""`completion`."""

from orchestrator.features import Command, Feature

FEATURE = Feature(
    commands=(Command("completion", "Print a shell completion script", "commands.completion.cli:completion"),),
)
