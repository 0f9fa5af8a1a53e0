"""Commands about the program itself."""

from orchestrator.features import Command, Feature

FEATURE = Feature(
    commands=(
        Command("config", "Create, check and show the settings file", group=True),
        Command("config init", "Create a settings file with examples", "commands.config.cli:init"),
        Command("config check", "Check the settings file for errors", "commands.config.cli:check"),
        Command("config show", "Show the effective settings", "commands.config.cli:show"),
        Command("completion", "Print a shell completion script", "commands.completion.cli:completion"),
        Command("version", "Show the version", "commands.version.cli:version"),
        Command("help", "Read or search the manual", "commands.help.cli:show_help"),
    ),
)
