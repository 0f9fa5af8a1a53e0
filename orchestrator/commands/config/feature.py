"""`config`."""

from orchestrator.features import Command, Feature

FEATURE = Feature(
    commands=(
        Command("config", "Create, check and show the settings file", has_subcommands=True),
        Command("config init", "Create a settings file with examples", "commands.config.cli:init"),
        Command("config check", "Check the settings file for errors", "commands.config.cli:check"),
        Command("config show", "Show the effective settings", "commands.config.cli:show"),
    ),
)
