"""`help`."""

from orchestrator.features import Command, Feature

FEATURE = Feature(
    commands=(Command("help", "Read or search the manual", "commands.help.cli:show_help"),),
)
