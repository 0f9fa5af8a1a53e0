"""Write docs/reference/commands.md from the index of the commands: `make docs`."""

from __future__ import annotations

import textwrap
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING

from orchestrator.cli import command_index
from orchestrator.cli.help_layout import parameter_sections
from orchestrator.cli.help_pages import HEADINGS, declarations_in

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

PAGE = Path(__file__).parents[1] / "docs" / "reference/commands.md"
#: Columns of a terminal.
WIDTH = 80
#: Where the meaning of an option begins.
_INDENT = 24
#: An option that so many commands have is described once.
_COMMON = 10
_HEAD = """\
# Commands

Every command with its options. `orchestrator COMMAND --help` adds examples and
exit codes. In a [playbook](../how-to/playbooks.md), the options are keys.
[Settings](settings.md) lists all environment variables.

## Common options

Each command lists which of these it accepts.
"""


def page() -> str:
    """Return the page."""
    commands = {name: found for name in _names() if (found := command_index.find(name))}
    options = [option for command in commands.values() for option in _options(command)]
    counted = Counter(options)
    common = {option: None for option in options if counted[option] >= _COMMON}
    return "\n".join([_HEAD, _rows(common), *(_section(name, command, common) for name, command in commands.items())])


def _names() -> Iterator[str]:
    """Yield the commands and groups in the order of the help."""
    for name in (name for names in HEADINGS.values() for name in names):
        yield name
        yield from (command.name for command in declarations_in(name) if not command.hidden)


def _section(name: str, command: command_index.CommandHelp, common: Iterable[tuple[str, str]]) -> str:
    """Return what the page says about a command."""
    options = _options(command)
    usage = f"orchestrator {name} {command.usage}".replace(" [OPTIONS]", "").removesuffix(" [COMMAND]")
    arguments = parameter_sections(command)[command_index.ARGUMENTS]
    parts = [f"## {name}\n", _folded(command.description.partition("\n")[0]), f"    {usage}\n"]
    if rows := [*arguments, *(option for option in options if option not in common)]:
        parts.append(_rows(rows))
    if names := [f"`{_long(label)}`" for label, text in options if (label, text) in common]:
        parts.append(_folded(f"Common options: {', '.join(names)}"))
    return "\n".join(parts)


def _options(command: command_index.CommandHelp) -> list[tuple[str, str]]:
    """Return the name and the meaning of each option, as `--help` shows them, plus its environment variable."""
    sections = parameter_sections(command)
    del sections[command_index.ARGUMENTS]
    variables = {each.label: f" [env var: {each.variable}]" for each in command.parameters if each.variable}
    return [(label, text + variables.get(label, "")) for rows in sections.values() for label, text in rows]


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
