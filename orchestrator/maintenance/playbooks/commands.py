"""Turn the steps of a playbook into command lines. The commands and flags are those of the command line itself.

`root`, commands and their parameters are Click objects. A `Mistake` is a line number and a message.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from orchestrator import suggest
from orchestrator.maintenance.playbooks.file import Task, Text, option_name
from orchestrator.maintenance.playbooks.foreign_syntax import foreign_keyword_hint
from orchestrator.text import names
from orchestrator.yaml_file import BOOLEANS, Mistake, near

#: Commands that cannot be steps.
NOT_STEPS = frozenset(
    {"play", "rehearse", "schedule", "resume", "undo", "release", "help", "completion", "config", "version"}
    | {"hold", "continue", "abandon"}
)
#: Options that apply to the whole playbook.
PLAYBOOK_OPTIONS = frozenset(
    {
        "--yes",
        "--dry-run",
        "--kubeconfig",
        "--context",
        "--owner",
        "--config",
        "--inventory",
        "--window",
        "--detach",
        "--fleet",
        "--contexts",
    }
)
#: Keys that mean the argument, although the command also has an option of that name.
_ARGUMENT_WINS = frozenset(
    {("certificates renew", "node"), *((f"upgrade {name}", "nodes") for name in ("plan", "apply", "finish"))}
)
#: Keys of arguments that have been renamed.
_OLD_ARGUMENTS = {"resources diff": ("a", "as", "b", "bs"), "hosts trust": ("names",)}
#: Options that limit what a command works on. Without them, it works on more.
_SELECTING_OPTIONS = frozenset(
    {
        "--selector",
        "--pod-selector",
        "--node",
        "--nodes",
        "--max-nodes",
        "--namespace",
        "--kind",
        "--only",
        "--cluster",
        "--packages",
    }
)
#: The most names that an error lists.
_MAX_NAMES = 40


def command_line_of(task: Task, root: Any) -> tuple[tuple[str, ...], list[Mistake]]:
    """Return the command line of a step, without the program's name, and the mistakes in it."""
    path = tuple(task.command.split())
    command = root
    for depth, name in enumerate(path):
        commands = getattr(command, "commands", {})
        excluded = NOT_STEPS if depth == 0 else frozenset()
        if name not in commands or name in excluded:
            known = [other for other in current_commands(command) if other not in excluded]
            problem = f"`{' '.join(path[:depth])}` has no command" if depth else "unknown command"
            return (), [(task.line, f"{problem} `{name}`{foreign_keyword_hint(name) or _name_hint(name, known)}")]
        command = commands[name]
    if hasattr(command, "commands"):
        return (), [(task.line, f"`{task.command}` needs one of: {', '.join(current_commands(command))}")]
    return _command_line(task, command, path)


def _long_options(command: Any) -> dict[str, Any]:
    """Return the options of a command under each of their long names."""
    options = {}
    for parameter in command.params:
        for name in _long_names([*parameter.opts, *parameter.secondary_opts]):
            options[name] = parameter
    return options


def _command_line(task: Task, command: Any, path: tuple[str, ...]) -> tuple[tuple[str, ...], list[Mistake]]:
    """Turn the keys of a step into the flags and arguments of its command. Also return the mistakes."""
    options = _long_options(command)
    arguments = argument_keys(command, " ".join(path))
    mistakes: list[Mistake] = []
    flags: list[str] = []
    positional: list[str] = []
    with_values = {option_name(key) for key, values in task.flags.items() if values}  # `--var` may extend a list
    for key, values in task.flags.items():
        option = option_name(key)
        line = values[0].line if values else task.line
        is_inline_value = not key  # as in `- drain: node-1`
        if key.lower() in arguments or is_inline_value:
            if arguments and not values:
                mistakes.append((line, _describe_empty_list(key or task.command)))
            positional += [value.text for value in values]
            are_node_names = "nodes" in arguments and "--nodes" not in options
            mistakes += _unsplit_arguments(values, are_node_names=are_node_names)
        elif option in PLAYBOOK_OPTIONS:
            play = suggest.orchestrator("play FILE", option).plain()
            mistakes.append((line, f"`{key}` applies to the whole playbook: {play}"))
        elif option not in options:
            known = [
                name.removeprefix("--")
                for name in options
                if name not in PLAYBOOK_OPTIONS and is_current(name, options[name])
            ]
            mistakes.append((line, f"`{task.command}` has no key `{key}`{_name_hint(key, known)}"))
        elif option not in with_values and _long_names(options[option].opts)[0] in _SELECTING_OPTIONS:
            mistakes.append((line, _describe_empty_list(key)))
        else:
            flags += _option(option, options, values, mistakes)
    args = [*path, *flags]
    if positional:
        args += ["--", *positional]
    return tuple(args), mistakes


def _describe_empty_list(key: str) -> str:
    return f"`{key}` is an empty list, which would not limit the step: add a value, or remove the list"


def _unsplit_arguments(values: tuple[Text, ...], *, are_node_names: bool) -> Iterator[Mistake]:
    """Find arguments that were written as on a command line."""
    for value in values:
        before, has_flag, after = value.text.partition(" --")
        if has_flag:
            key, _, setting = after.partition("=")
            yield value.line, f"`--{after}` must be a key below the command: `{key}: {setting or 'true'}`"
        if are_node_names and len(nodes := before.replace(",", " ").split()) > 1:
            yield value.line, f"`{before}` is a single value: write a list, [{', '.join(nodes)}]"


def _option(
    option: str, options: Mapping[str, Any], values: tuple[Text, ...], mistakes: list[Mistake]
) -> Iterator[str]:
    """Yield an option as it would be typed. An alias becomes the current name, from which permissions are derived."""
    parameter = options[option]
    # `secondary_opts` has the negative form of a switch, such as `--no-wait`.
    if option in parameter.opts:
        same, opposite = parameter.opts, parameter.secondary_opts
    else:
        same, opposite = parameter.secondary_opts, parameter.opts
    current = _long_names(same)[0]
    if len(values) > 1 and not parameter.multiple:
        mistakes.append((values[0].line, f"`{option.removeprefix('--')}` accepts only one value"))
        return
    for value in values:
        if not parameter.is_flag:
            if value.text:
                yield f"{current}={value.text}"
            else:
                mistakes.append((value.line, f"`{option.removeprefix('--')}` has no value"))
        elif not value.text or BOOLEANS.get(value.text.lower()):  # a switch without a value is true
            yield current
        elif value.text.lower() in BOOLEANS:  # false: use the opposite switch, if there is one
            yield from _long_names(opposite)[:1]
        else:
            mistakes.append((value.line, f"`{option.removeprefix('--')}: {value.text}` must be true or false"))


def _long_names(names: Sequence[str]) -> list[str]:
    return [name for name in names if name.startswith("--")]


def is_current(name: str, option: Any) -> bool:
    """Return whether the help shows an option under this name. Old names still work, but are never suggested."""
    shown = (*_long_names(option.opts)[:1], *_long_names(option.secondary_opts)[:1])
    return name in shown and not getattr(option, "hidden", False)


def current_commands(group: Any) -> list[str]:
    """Return the subcommands of a group, without their old names; [] for a command that is not a group."""
    return list(group.list_commands(None)) if hasattr(group, "commands") else []


def argument_keys(command: Any, path: str) -> list[str]:
    """Return the keys that give a command its arguments.

    If a command gained an argument with the name of one of its options, such as `--node`, the key still means the
    option. Existing playbooks must keep their meaning.
    """
    positional = [parameter for parameter in command.params if parameter.param_type_name == "argument"]
    keys = dict.fromkeys(name for parameter in positional for name in argument_names(parameter))
    keys |= dict.fromkeys(_OLD_ARGUMENTS.get(path, ()))
    options = {name for parameter in command.params for name in parameter.opts}
    return [key for key in keys if f"--{key}" not in options or (path, key) in _ARGUMENT_WINS]


def argument_names(parameter: Any) -> tuple[str, ...]:
    """Return the names of an argument, such as `node` and `nodes`."""
    metavar = str(parameter.metavar or parameter.name).strip("[].").lower()
    return metavar, f"{metavar}s", str(parameter.name)


def _name_hint(name: str, known: list[str]) -> str:
    return near(name, known) or f"; use one of: {names(sorted(known), _MAX_NAMES)}"
