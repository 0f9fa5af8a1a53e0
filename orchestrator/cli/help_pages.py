"""The help of the program, of a group and of a command. None of them imports a command."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from orchestrator.cli import command_index
from orchestrator.cli.command_index import OPTIONS, CommandHelp, Parameter
from orchestrator.cli.help_layout import Row, full_help, short_help
from orchestrator.features import Command, features

SHORT = "-h"
FULL = "--help"
#: The top-level help, with the most used commands first.
HEADINGS = {
    "Everyday commands": ("status", "drain", "cordon", "uncordon", "upgrade", "os-upgrade", "reboot"),
    "Backup and recovery": ("etcd", "resources", "certificates"),
    "Nodes and clusters": ("node", "cluster"),
    "Check before you change": ("forecast", "unmanaged", "rehearse", "doctor"),
    "Runs and automation": ("runs", "resume", "undo", "hold", "unhold", "abandon", "play", "schedule"),
    "Setup": ("hosts", "config", "completion", "version", "help"),
}
#: The commands that `-h` describes. It only names the others.
_FIRST_COMMANDS = ("status", "drain", "uncordon", "upgrade", "etcd", "resources", "resume")
_GROUP_USAGE = "COMMAND [ARGS]..."
_EXAMPLES = ("orchestrator status", "orchestrator drain node-1 --ignore-daemonsets", "orchestrator help tutorial")
_PROGRAM = CommandHelp(
    usage=_GROUP_USAGE,
    description="Drain, upgrade, back up and restore Kubernetes clusters.",
    examples=_EXAMPLES,
    parameters=(
        Parameter("--version", "Show the version.", OPTIONS),
        Parameter("--install-completion", "Install completion for the current shell.", OPTIONS),
        Parameter("-h, --help", "Show the short or the full help of any command.", OPTIONS),
    ),
    usual=(),
    exit_codes={},
)


def declarations_in(group: str) -> Iterator[Command]:
    """Yield the commands of a group, including hidden ones; "" is the program."""
    return (command for feature in features() for command in feature.commands if command.group == group)


def page(program: str, path: Sequence[str], *, short: bool) -> str:
    """Return the help of the command with these words; "" if there is no such command."""
    name = " ".join(path)
    command = _describe(name)
    if command is None:
        return ""
    summaries = {each.last_word: each.summary for each in declarations_in(name) if not each.hidden}
    subcommands = {"Commands": list(summaries.items())} if name else _top_level_commands(summaries, short=short)
    layout = short_help if short else full_help
    return layout(" ".join([program, *path]), command, subcommands)


def _describe(name: str) -> CommandHelp | None:
    if not name:
        return _PROGRAM
    group = name.rpartition(" ")[0]
    declaration = next((each for each in declarations_in(group) if each.name == name), None)
    if declaration is None or declaration.function:
        return command_index.find(name)
    return CommandHelp(_GROUP_USAGE, f"{declaration.summary}.", examples=(), parameters=(), usual=(), exit_codes={})


def _top_level_commands(summaries: dict[str, str], *, short: bool) -> dict[str, list[Row]]:
    if short:
        others = [name for names in HEADINGS.values() for name in names if name not in _FIRST_COMMANDS]
        rows = [(name, summaries[name]) for name in _FIRST_COMMANDS]
        return {"Commands": [*rows, ("(others)", ", ".join(others))]}
    longest = max(map(len, summaries))
    return {heading: [(name.ljust(longest), summaries[name]) for name in names] for heading, names in HEADINGS.items()}
