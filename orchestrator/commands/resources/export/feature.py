"""`resources export`."""

from orchestrator.features import Command, Feature

FEATURE = Feature(
    commands=(Command("resources export", "Export each object to a YAML file", "commands.resources.export.cli:export"),)
)
