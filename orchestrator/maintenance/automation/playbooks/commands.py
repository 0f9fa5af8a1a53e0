"""Turn the steps of a playbook into command lines. The commands and flags are those of the command line itself.

For example, `- drain: {node: node-1, timeout: 5m}` becomes `drain --timeout=5m -- node-1`.

`root`, commands and their parameters are Click objects. A `Mistake` is a line number and a message.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from orchestrator.formats.yaml_file import BOOLEANS, Mistake, near
from orchestrator.maintenance.automation.playbooks.file import INLINE_VALUE, Task, Text, option_name
from orchestrator.maintenance.automation.playbooks.foreign_syntax import foreign_keyword_hint
from orchestrator.messages import suggest
from orchestrator.messages.text import names

#: Commands that cannot be steps.
NOT_STEPS = frozenset(
    {"play", "rehearse", "schedule", "resume", "undo", "release", "help", "completion", "config", "version"}
    | {"hold", "unhold", "continue", "abandon"}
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
    {("certificates renew", "node"), ("resources diff", "as")}
    | {(f"upgrade {name}", "nodes") for name in ("plan", "apply", "finish")}
)
#: Keys of arguments that have been renamed. Those of `resources diff` were A and B, each with a generated plural.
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
    builder = _CommandLineBuilder(task, command, path)
    for key in sorted(task.flags, key=lambda key: _argument_position(command, key)):
        builder.add(key, task.flags[key])
    return builder.command_line(), builder.mistakes


def _argument_position(command: Any, key: str) -> int:
    """Return the index of the argument that a key sets, such as 1 for `after` in `resources diff`; 0 for other keys."""
    for position, parameter in enumerate(_arguments_of(command)):
        if key.lower() in argument_names(parameter):
            return position
    return 0


def _arguments_of(command: Any) -> list[Any]:
    return [parameter for parameter in command.params if parameter.param_type_name == "argument"]


class _CommandLineBuilder:
    """Turns the keys of a step into the flags and arguments of its command, and collects the mistakes."""

    def __init__(self, task: Task, command: Any, path: tuple[str, ...]) -> None:
        self._task = task
        self._path = path
        self._options = _options_by_long_name(command)
        self._argument_keys = argument_keys(command, " ".join(path))
        self._flags: list[str] = []
        self._arguments: list[str] = []
        self.mistakes: list[Mistake] = []

    def command_line(self) -> tuple[str, ...]:
        if self._arguments:
            return (*self._path, *self._flags, "--", *self._arguments)
        return (*self._path, *self._flags)

    def add(self, key: str, values: tuple[Text, ...]) -> None:
        option = option_name(key)
        line = values[0].line if values else self._task.line
        if key == INLINE_VALUE or key.lower() in self._argument_keys:
            self._add_arguments(key, values)
        elif option in PLAYBOOK_OPTIONS:
            play = suggest.orchestrator("play FILE", option).plain()
            self._report(line, f"`{key}` applies to the whole playbook: {play}")
        elif option not in self._options:
            self._report(line, f"`{self._task.command}` has no key `{key}`{_name_hint(key, self._suggested_keys())}")
        elif self._is_empty_selection(option):
            self._report(line, _describe_empty_list(key))
        else:
            self._add_option(option, values)

    def _add_arguments(self, key: str, values: tuple[Text, ...]) -> None:
        if self._argument_keys and not values:
            self._report(self._task.line, _describe_empty_list(key or self._task.command))
        self._arguments += [value.text for value in values]
        # Only the upgrade commands have `--nodes`, and they split `a,b` themselves.
        one_node_per_value = "nodes" in self._argument_keys and "--nodes" not in self._options
        self.mistakes += _unsplit_arguments(values, one_node_per_value=one_node_per_value)

    def _suggested_keys(self) -> list[str]:
        return [
            name.removeprefix("--")
            for name, parameter in self._options.items()
            if name not in PLAYBOOK_OPTIONS and is_current(name, parameter)
        ]

    def _is_empty_selection(self, option: str) -> bool:
        # Two keys can stand for one option: `--var step1.kind=Secret` adds the key `--kind` next to `kind: []`.
        has_values = any(values for key, values in self._task.flags.items() if option_name(key) == option)
        return not has_values and _current_name(self._options[option].opts) in _SELECTING_OPTIONS

    def _add_option(self, option: str, values: tuple[Text, ...]) -> None:
        """Add an option under its current name, not an alias, because permissions are derived from that name."""
        parameter = self._options[option]
        key = option.removeprefix("--")
        if len(values) > 1 and not parameter.multiple:
            self._report(values[0].line, f"`{key}` accepts only one value")
            return
        for value in values:
            if parameter.is_flag:
                self._add_switch(option, value)
            elif value.text:
                self._flags.append(f"{_current_name(parameter.opts)}={value.text}")
            else:
                self._report(value.line, f"`{key}` has no value")

    def _add_switch(self, option: str, value: Text) -> None:
        """Add `--wait` for `wait: true` or a bare `wait:`. For `wait: false`, add `--no-wait` if that exists."""
        parameter = self._options[option]
        if option in parameter.opts:
            spellings, opposites = parameter.opts, parameter.secondary_opts
        else:  # the key is the negative form, such as `no-wait`
            spellings, opposites = parameter.secondary_opts, parameter.opts
        is_on = BOOLEANS.get(value.text.lower()) if value.text else True
        if is_on is None:
            self._report(value.line, f"`{option.removeprefix('--')}: {value.text}` must be true or false")
        elif is_on:
            self._flags.append(_current_name(spellings))
        elif _long_names(opposites):
            self._flags.append(_current_name(opposites))

    def _report(self, line: int, why: str) -> None:
        self.mistakes.append((line, why))


def _options_by_long_name(command: Any) -> dict[str, Any]:
    options = {}
    for parameter in command.params:
        for name in _long_names([*parameter.opts, *parameter.secondary_opts]):
            options[name] = parameter
    return options


def _describe_empty_list(key: str) -> str:
    return f"`{key}` is an empty list, which would not limit the step: add a value, or remove the list"


def _unsplit_arguments(values: tuple[Text, ...], *, one_node_per_value: bool) -> Iterator[Mistake]:
    """Find arguments that were written as on a command line."""
    for value in values:
        before, has_flag, after = value.text.partition(" --")
        if has_flag:
            key, _, setting = after.partition("=")
            yield value.line, f"`--{after}` must be a key below the command: `{key}: {setting or 'true'}`"
        if one_node_per_value and len(nodes := before.replace(",", " ").split()) > 1:
            yield value.line, f"`{before}` is a single value: write a list, [{', '.join(nodes)}]"


def _current_name(spellings: Sequence[str]) -> str:
    """Return the first long name of an option. The later ones are old names."""
    return _long_names(spellings)[0]


def _long_names(spellings: Sequence[str]) -> list[str]:
    return [name for name in spellings if name.startswith("--")]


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
    keys = dict.fromkeys(name for parameter in _arguments_of(command) for name in argument_names(parameter))
    keys |= dict.fromkeys(_OLD_ARGUMENTS.get(path, ()))
    options = {name for parameter in command.params for name in parameter.opts}

    def means_option(key: str) -> bool:
        return f"--{key}" in options and (path, key) not in _ARGUMENT_WINS

    return [key for key in keys if not means_option(key)]


def argument_names(parameter: Any) -> tuple[str, ...]:
    """Return the names of an argument, such as `node` and `nodes`."""
    metavar = str(parameter.metavar or parameter.name).strip("[].").lower()
    return metavar, f"{metavar}s", str(parameter.name)


def _name_hint(name: str, known: list[str]) -> str:
    return near(name, known) or f"; use one of: {names(sorted(known), _MAX_NAMES)}"
