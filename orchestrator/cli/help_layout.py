"""The layout of a command's `--help`: description, examples, options under headings, exit codes."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from typer.core import TyperCommand

from orchestrator.messages.text import wrap

ARGUMENTS = "Arguments"
OPTIONS = "Options"
COMMON = "Common options"
_INDENT = "  "
#: The maximum width of the column of names, including the gap.
_MAX_NAME_WIDTH = 24
#: The least space between a name and its description.
_GAP = 2
#: Typer's placeholders for options without a metavar.
_PLACEHOLDERS = {"<str>": "TEXT", "<int>": "N", "<int range>": "N", "<float>": "N", "<path>": "FILE"}
#: Typer's note on the range of a number, such as `; 1<=x<=128`. The error for a wrong number states it.
_RANGE = re.compile(r"; [\d.<>=]*x[\d.<>=]*(?=])")
#: Typer puts a default in parentheses if it is a description, such as `default: (user@host)`.
_DESCRIBED_DEFAULT = re.compile(r"default: \((.*)\)")


@dataclass(frozen=True, slots=True)
class HelpExtras:
    """What `--help` shows besides the description and the parameters."""

    examples: tuple[str, ...] = ()
    exit_codes: Mapping[int, str] = field(default_factory=dict)


class LaidOutCommand(TyperCommand):
    """A command with this layout."""

    extras = HelpExtras()

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        """Return what follows the name of the command in its usage line."""
        pieces = ["[OPTIONS]"]
        for parameter in self.get_params(ctx):
            if parameter.param_type_name == "argument":
                piece = _metavar(parameter) if parameter.required else f"[{_metavar(parameter)}]"
                is_variadic = parameter.nargs < 0
                pieces.append(f"{piece}..." if is_variadic else piece)
        return pieces

    def format_help_text(self, ctx: Any, formatter: Any) -> None:
        """Write the description and the examples."""
        write_description(self, self.extras, formatter)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the arguments, the options and the exit codes."""
        write_parameters(self, self.extras, ctx, formatter)


def write_description(command: Any, extras: HelpExtras, formatter: Any) -> None:
    """Write the description and the examples. Examples are never wrapped, so that they can be pasted."""
    for paragraph in filter(None, (command.help or "").split("\n\n")):
        formatter.write_paragraph()
        lines = wrap(" ".join(paragraph.split()), formatter.width - len(_INDENT))
        formatter.write(_indented(lines))
    if extras.examples:
        formatter.write("\nExamples:\n" + _indented(extras.examples))


def write_parameters(command: Any, extras: HelpExtras, ctx: Any, formatter: Any) -> None:
    """Write the arguments, the options under their headings, and the exit codes."""
    sections = parameter_sections(command, ctx)
    sections["Exit codes"] = [(str(code), meaning) for code, meaning in extras.exit_codes.items()]
    for heading, rows in sections.items():
        if rows:
            lines = format_two_columns(rows, formatter.width - len(_INDENT))
            formatter.write(f"\n{heading}:\n" + _indented(lines))


def _indented(lines: Iterable[str]) -> str:
    return "".join(f"{_INDENT}{line}\n" for line in lines)


def parameter_sections(command: Any, ctx: Any) -> dict[str, list[tuple[str, str]]]:
    """Return the name and the description of each visible parameter, by heading."""
    sections: dict[str, list[tuple[str, str]]] = {ARGUMENTS: [], OPTIONS: []}
    for parameter in command.get_params(ctx):
        name, text = parameter.get_help_record(ctx) or ("", "")
        text = _RANGE.sub("", " ".join(text.split()))
        text = _DESCRIBED_DEFAULT.sub(r"default: \1", text)
        if parameter.param_type_name == "argument":
            sections[ARGUMENTS].append((_metavar(parameter), text.removesuffix(" [required]")))
        elif name:  # a hidden option has no help record
            heading = _heading_of(parameter, has_common_options=COMMON in sections)
            sections.setdefault(heading, []).append((_current_spelling(parameter, name), text))
    sections[COMMON] = sections.pop(COMMON, [])  # move it to the end
    return sections


def _heading_of(option: Any, *, has_common_options: bool) -> str:
    if option.name == "help" and has_common_options:
        return COMMON
    return str(option.rich_help_panel or OPTIONS)


def format_two_columns(rows: list[tuple[str, str]], width: int) -> list[str]:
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


def old_spellings(option: Any) -> list[str]:
    """Return the long names of an option after its first one. They work, and are not shown anywhere."""
    aliases = []
    for names in (option.opts, option.secondary_opts):
        long_names = [name for name in names if name.startswith("--")]
        aliases += long_names[1:]
    return aliases


def _current_spelling(option: Any, name: str) -> str:
    """Return typer's label for an option without its old spellings, and with placeholders such as `FILE`."""
    for old in old_spellings(option):
        name = re.sub(rf", {old}(?![\w-])", "", name)
    for placeholder, metavar in _PLACEHOLDERS.items():
        name = name.replace(placeholder, metavar)
    name = name.replace("<", "").replace(">", "")  # Typer's brackets around other placeholders
    return name.replace(" [=", "[=")  # `--dry-run [=server]` becomes `--dry-run[=server]`


def _metavar(argument: Any) -> str:
    return str(argument.metavar or argument.name.upper())
