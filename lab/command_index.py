"""Write orchestrator/cli/command_index.json from the declarations of the commands: `make docs`."""

from __future__ import annotations

import inspect
import json
import re
from enum import Enum
from typing import Any, get_args

import typer
from typer.core import TyperCommand

from orchestrator.cli.command_index import ARGUMENTS, FILE, OPTIONS, CommandHelp, Parameter
from orchestrator.cli.completion import LOOKUPS
from orchestrator.cli.declare import Declaration
from orchestrator.features import Command, features, load

#: The options that `-h` lists after those that the command names or uses in its examples.
_USUAL_EVERYWHERE = ("--dry-run", "--yes")
_USUAL_IF_THERE_IS_ROOM = ("--output", "--context")
_PLACEHOLDERS = {int: "N", float: "N", str: "TEXT"}


def text() -> str:
    """Return the file. Commands share the entries of equal parameters, and each entry has a line of its own."""
    parameters: dict[str, dict[str, Any]] = {}
    commands = {}
    for command in (command for feature in features() for command in feature.commands if command.function):
        described = describe(command)
        keys = [_add(parameter, command.name, parameters) for parameter in described.parameters]
        commands[command.name] = {**described._asdict(), "parameters": keys}
    return f'{{"commands": {_one_per_line(commands)},\n"parameters": {_one_per_line(parameters)}}}\n'


def _add(parameter: Parameter, command: str, parameters: dict[str, dict[str, Any]]) -> str:
    """Return the key of a parameter's entry, which is added if it is new."""
    defaults = Parameter._field_defaults
    entry = {name: value for name, value in parameter._asdict().items() if value != defaults.get(name)}
    name = parameter.names[0] if parameter.names else parameter.label
    key = next((key for key, known in parameters.items() if known == entry), f"{command}: {name}")
    parameters[key] = entry
    return key


def _one_per_line(entries: dict[str, Any]) -> str:
    lines = [f"{json.dumps(key)}: {json.dumps(entry, ensure_ascii=False)}" for key, entry in entries.items()]
    return "{\n" + ",\n".join(lines) + "\n}"


def describe(command: Command) -> CommandHelp:
    """Return what the help and the shell's completion say about a command."""
    click_command: Any = typer.main.get_command(load(command.function))
    declaration: Declaration = click_command.declaration
    root = typer.Context(TyperCommand("orchestrator"), info_name="orchestrator")
    context = typer.Context(click_command, info_name=command.name, parent=root)
    parameters = [_parameter(each, declaration.parameters[each.name], context) for each in click_command.params]
    arguments = [_usage_of(each) for each in click_command.params if each.param_type_name == "argument"]
    return CommandHelp(
        usage=" ".join(["[OPTIONS]", *arguments, *(["[COMMAND]"] if command.has_subcommands else [])]),
        description=inspect.cleandoc(click_command.help),
        examples=declaration.examples,
        parameters=parameters,
        usual=_usual(declaration, parameters),
        exit_codes={str(code): meaning for code, meaning in declaration.exit_codes.items()},
    )


def _usage_of(argument: Any) -> str:
    name = argument.metavar or argument.name.upper()
    return (name if argument.required else f"[{name}]") + ("..." if argument.nargs < 0 else "")


def _usual(declaration: Declaration, parameters: list[Parameter]) -> list[str]:
    """Return the options for `-h`, by their first names. It shows as many as fit."""
    first_names = {name: each.names[0] for each in parameters if each.heading for name in each.names}
    if unknown := set(declaration.usual) - set(first_names):
        raise ValueError(f"`usual` names options that the command lacks: {unknown}")
    in_examples = re.findall(r"(?<= )--?[a-z][a-z-]*", " ".join(declaration.examples))
    own = [each.names[0] for each in parameters if each.heading == OPTIONS]
    wanted = [*(declaration.usual or in_examples), *_USUAL_EVERYWHERE, *own, *_USUAL_IF_THERE_IS_ROOM]
    return list(dict.fromkeys(first_names[name] for name in wanted if name in first_names))


def _parameter(parameter: Any, declared: inspect.Parameter, context: typer.Context) -> Parameter:
    value_type, settings = get_args(declared.annotation)
    is_argument = parameter.param_type_name == "argument"
    is_switch = not is_argument and parameter.is_flag
    completer = getattr(settings.autocompletion, "__name__", "")
    described = Parameter(
        label=parameter.metavar or parameter.name.upper(),
        text=" ".join((parameter.help or "").split()),
        heading="" if parameter.hidden else ARGUMENTS,
        default=_default(parameter, is_switch=is_switch),
        variable=parameter.envvar or "",
        takes_value=not is_switch,
        repeatable=parameter.multiple or parameter.nargs < 0,
        values=() if completer in LOOKUPS else _values(value_type, settings.autocompletion, context),
        completer=completer if completer in LOOKUPS else "",
    )
    if is_argument:
        return described
    names, negations = current_names(parameter.opts), current_names(parameter.secondary_opts)
    label = " / ".join(", ".join(sorted(each, key=len)) for each in (names, negations) if each)
    if not is_switch:
        placeholder = parameter.metavar or _PLACEHOLDERS.get(value_type, "FILE")
        label += placeholder if placeholder.startswith("[=") else f" {placeholder}"
    return described._replace(
        label=label,
        heading="" if parameter.hidden else parameter.rich_help_panel or OPTIONS,
        names=(*names, *negations),
    )


def current_names(names: list[str]) -> list[str]:
    """Return the first long name and the short ones. Further long names are old spellings, which are never shown."""
    long_names = [name for name in names if name.startswith("--")]
    return [*long_names[:1], *(name for name in names if name not in long_names)]


def _default(parameter: Any, *, is_switch: bool) -> str:
    if isinstance(parameter.show_default, str):
        return parameter.show_default
    default = parameter.default
    if not parameter.show_default or default is None:
        return ""
    if is_switch:
        return "on" if default else ""
    return str(default.value if isinstance(default, Enum) else default)


def _values(value_type: Any, completer: Any, context: typer.Context) -> tuple[str, ...]:
    """Return the fixed values of a parameter: those of its enum, or all that its completer offers."""
    if completer:
        arguments = {"ctx": context, "incomplete": ""}
        return tuple(completer(*(arguments[name] for name in inspect.signature(completer).parameters)))
    enums = [kind for kind in (value_type, *get_args(value_type)) if isinstance(kind, type) and issubclass(kind, Enum)]
    return tuple(member.value for kind in enums for member in kind)


if __name__ == "__main__":
    FILE.write_text(text(), encoding="utf-8")
