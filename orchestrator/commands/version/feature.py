"""`version`."""

from orchestrator.features import Command, Feature

FEATURE = Feature(
    commands=(Command("version", "Show the version", "commands.version.cli:version"),),
)
