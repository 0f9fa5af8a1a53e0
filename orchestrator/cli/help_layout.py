"""The layout of help. `--help` has everything about a command, and `-h` what fits on one screen."""

from __future__ import annotations

import re
import shutil
import textwrap
from collections.abc import Iterable, Mapping, Sequence

from orchestrator.cli.command_index import ARGUMENTS, COMMON, OPTIONS, CommandHelp, Parameter
from orchestrator.messages.text import paragraphs, wrap

#: A name and its description.
Row = tuple[str, str]

#: The lines of a standard terminal, less one for the prompt.
SCREEN_LINES = 23
_INDENT = "  "
_MIN_WIDTH = 50
_MAX_WIDTH = 110
#: The maximum width of the column of names, including the gap.
_MAX_NAME_WIDTH = 26
#: The least space between a name and its description.
_GAP = 2
_END_OF_SENTENCE = re.compile(r"(?<=\.) ")


def full_help(name: str, command: CommandHelp, subcommands: Mapping[str, Sequence[Row]]) -> str:
    """Return the text for `--help`. `name` includes the program, and `subcommands` are grouped by their headings."""
    sections = {**subcommands, **parameter_sections(command), "Exit codes": list(command.exit_codes.items())}
    return _page(name, command, command.description.split("\n\n"), sections)


def short_help(name: str, command: CommandHelp, subcommands: Mapping[str, Sequence[Row]]) -> str:
    """Return the text for `-h`: the summary, the examples, and as many of the usual options as fit."""
    summary = command.description.split("\n\n")[:1]
    by_name = {option: parameter for parameter in command.parameters for option in parameter.names}
    rows = [_short_row(by_name[option]) for option in command.usual]
    while True:
        page = _page(name, command, summary, {**subcommands, OPTIONS: rows}) + f"\nMore: {name} --help\n"
        if not rows or page.count("\n") <= SCREEN_LINES:
            return page
        rows.pop()


def _short_row(option: Parameter) -> Row:
    label, _, _negative_form = option.label.partition(" / ")
    return label, _END_OF_SENTENCE.split(option.text)[0]


def _page(name: str, command: CommandHelp, description: Iterable[str], sections: Mapping[str, Sequence[Row]]) -> str:
    columns = max(_MIN_WIDTH, min(shutil.get_terminal_size().columns, _MAX_WIDTH))
    width = columns - len(_INDENT)
    parts = [textwrap.wrap(f"Usage: {name} {command.usage}", columns, subsequent_indent=2 * _INDENT)]
    parts += [_indented(wrap(" ".join(paragraph.split()), width)) for paragraph in description]
    if command.examples:  # never wrapped, so that they can be pasted
        parts.append(["Examples:", *_indented(command.examples)])
    for heading, rows in sections.items():
        if rows:
            parts.append([f"{heading}:", *_indented(format_two_columns(rows, width))])
    return paragraphs(*parts) + "\n"


def _indented(lines: Iterable[str]) -> list[str]:
    return [f"{_INDENT}{line}" for line in lines]


def parameter_sections(command: CommandHelp) -> dict[str, list[Row]]:
    """Return the name and the description of each visible parameter, by heading."""
    sections: dict[str, list[Row]] = {ARGUMENTS: [], OPTIONS: []}
    for parameter in command.parameters:
        if parameter.heading:
            default = f" [default: {parameter.default}]" if parameter.default else ""
            sections.setdefault(parameter.heading, []).append((parameter.label, parameter.text + default))
    sections[COMMON] = sections.pop(COMMON, [])  # move it to the end
    return sections


def format_two_columns(rows: Sequence[Row], width: int) -> list[str]:
    """Return names with their descriptions in a second column. A long name gets a line of its own."""
    name_widths = [len(name) + _GAP for name, _ in rows]
    column = max((each for each in name_widths if each <= _MAX_NAME_WIDTH), default=_MAX_NAME_WIDTH)
    lines = []
    for name, text in rows:
        description = wrap(text, width - column)
        if description and len(name) + _GAP <= column:
            lines.append(name.ljust(column) + description.pop(0))
        else:
            lines.append(name)
        lines += [" " * column + line for line in description]
    return lines
