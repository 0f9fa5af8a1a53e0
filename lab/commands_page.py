"""Write docs/reference/commands.md from the declarations of the commands: `make docs`."""

from __future__ import annotations

import textwrap
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Any

import typer

from orchestrator.cli.help_layout import ARGUMENTS, parameter_sections
from orchestrator.cli.main import typer_app

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

PAGE = Path(__file__).parents[1] / "docs" / "reference/commands.md"
#: Columns of a terminal.
WIDTH = 80
#: Where the meaning of an option begins.
_INDENT = 24
#: An option that so many commands have is described once.
_COMMON = 10
#: The parts of a command's usage line other than its arguments.
_IMPLIED = ("[OPTIONS]", "COMMAND [ARGS]...")
_HEAD = """\
# Commands

Every command with its options. `orchestrator COMMAND --help` adds examples and
exit codes. In a [playbook](../how-to/playbooks.md), the options are keys.

## Common options

Each command lists which of these it accepts.
"""


def page() -> str:
    """Return the page."""
    root = typer.main.get_command(typer_app)
    commands = list(_commands(root, typer.Context(root, info_name="orchestrator", help_option_names=["-h", "--help"])))
    counted = Counter(option for context in commands for option in _options(context))
    common = {option: None for context in commands for option in _options(context) if counted[option] >= _COMMON}
    return "\n".join([_HEAD, _rows(common), *(_section(context, common) for context in commands)])


def _commands(group: Any, context: typer.Context) -> Iterator[typer.Context]:
    """Return the context of each command below a group. A group counts if it does something alone."""
    for name in group.list_commands(context):
        command = group.commands[name]
        own = typer.Context(command, info_name=name, parent=context)
        below = getattr(command, "commands", None)
        if not below or command.invoke_without_command:
            yield own
        if below:
            yield from _commands(command, own)


def _section(context: typer.Context, common: Iterable[tuple[str, str]]) -> str:
    """Return what the page says about a command."""
    command, options = context.command, _options(context)
    pieces = (piece for piece in command.collect_usage_pieces(context) if piece not in _IMPLIED)
    usage = " ".join([context.command_path, *pieces])
    arguments = parameter_sections(command, context)[ARGUMENTS]
    title = context.command_path.partition(" ")[2]
    parts = [f"## {title}\n", _folded(str(command.help).partition("\n")[0]), f"    {usage}\n"]
    if rows := [*arguments, *(option for option in options if option not in common)]:
        parts.append(_rows(rows))
    if names := [f"`{_long(name)}`" for name, _ in options if (name, _) in common]:
        parts.append(_folded(f"Common options: {', '.join(names)}"))
    return "\n".join(parts)


def _options(context: typer.Context) -> list[tuple[str, str]]:
    """Return the name and the meaning of each option, as `--help` shows them."""
    sections = parameter_sections(context.command, context)
    del sections[ARGUMENTS]
    return [(name, text) for rows in sections.values() for name, text in rows if "--help" not in name]


def _long(name: str) -> str:
    """Return `--output` of `-o, --output FORMAT`."""
    return next(word for word in name.replace(",", "").replace("[", " ").split() if word.startswith("--"))


def _rows(entries: Iterable[tuple[str, str]]) -> str:
    """Return names with their descriptions next to or below them."""
    lines = []
    for name, text in entries:
        head = f"    {name}"
        told = textwrap.wrap(text, WIDTH - _INDENT, break_long_words=False, break_on_hyphens=False)
        if len(head) < _INDENT - 1 and told:
            head = f"{head:{_INDENT}}{told.pop(0)}"
        lines += [head, *(" " * _INDENT + line for line in told)]
    return "\n".join(lines) + "\n"


def _folded(text: str) -> str:
    return textwrap.fill(text, WIDTH, break_long_words=False, break_on_hyphens=False) + "\n"


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
