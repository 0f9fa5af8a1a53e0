"""Commands about the program itself."""

from orchestrator.features import Command, Feature

FEATURE = Feature(
    commands=(
        Command("config", "Create, check and show the settings file", group=True),
        Command("config init", "Create a settings file with examples", "cli.config:init"),
        Command("config check", "Check the settings file for errors", "cli.config:check"),
        Command("config show", "Show the effective settings", "cli.config:show"),
        Command("completion", "Print a shell completion script", "cli.about:completion"),
        Command("version", "Show the version", "cli.about:version"),
        Command("help", "Read or search the manual", "cli.help:show_help"),
    ),
)
