"""Turn the steps of a playbook into command lines. The commands and flags are those of the command line itself."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from orchestrator.playbook.elsewhere import elsewhere
from orchestrator.playbook.file import Task, Text, near
from orchestrator.text import names
from orchestrator.yaml_file import Mistake

#: Commands that are no steps.
NOT_STEPS = frozenset(
    {"play", "rehearse", "schedule", "resume", "undo", "release", "help", "completion", "config", "version"}
)
#: Options that hold for the whole playbook.
OF_PLAY = frozenset(
    {"--yes", "--dry-run", "--kubeconfig", "--context", "--owner", "--config", "--inventory", "--window"}
)
#: No command has more flags than a screen has room for.
_MOST_NAMES = 40
_ON, _OFF = frozenset({"true", "yes", "on", "1", ""}), frozenset({"false", "no", "off", "0"})


def words_of(task: Task, root: Any) -> tuple[tuple[str, ...], list[Mistake]]:
    """Return the command line of a step, without the program's name, and the mistakes in it."""
    path = tuple(task.command.split())
    command = root
    for at, name in enumerate(path):
        commands = getattr(command, "commands", {})
        if name not in commands or (not at and name in NOT_STEPS):
            known = [known for known in commands if at or known not in NOT_STEPS]
            group = f"`{' '.join(path[:at])}` has" if at else "there is"
            return (), [(task.line, f"{group} no command `{name}`{elsewhere(name) or _near(name, known)}")]
        command = commands[name]
    if hasattr(command, "commands"):
        return (), [(task.line, f"`{task.command}` needs one of: {', '.join(command.commands)}")]
    options = {name: p for p in command.params for name in (*p.opts, *p.secondary_opts) if name.startswith("--")}
    arguments = {name: p for p in command.params if p.param_type_name == "argument" for name in argument_names(p)}
    mistakes: list[Mistake] = []
    flags: list[str] = []
    given: list[str] = []
    for key, values in task.flags.items():
        option = f"--{key.lstrip('-').lower().replace('_', '-')}"
        if key.lower() in arguments or not key:
            given += [value.text for value in values]
            mistakes += _words_in_one(values, is_node="nodes" in arguments)
        elif option in OF_PLAY:
            mistakes.append((values[0].line, f"`{key}` holds for the whole playbook: orchestrator play FILE {option}"))
        elif option not in options:
            line = values[0].line if values else task.line
            known = [name[2:] for name in options if name not in OF_PLAY]
            mistakes.append((line, f"`{task.command}` has no `{key}`{_near(key, known)}"))
        else:
            flags += _option(option, options, values, mistakes)
    return (*path, *flags, *(["--", *given] if given else [])), mistakes


def _words_in_one(values: tuple[Text, ...], *, is_node: bool) -> Iterator[Mistake]:
    """Find arguments that were written as on a command line."""
    for value in values:
        before, flag, after = value.text.partition(" --")
        if flag:
            key, _, setting = after.partition("=")
            yield value.line, f"`{flag[1:]}{after}` is a key below the command: `{key}: {setting or 'true'}`"
        if is_node and len(nodes := before.replace(",", " ").split()) > 1:
            yield value.line, f"`{before}` is one value: write a list, [{', '.join(nodes)}]"


def _option(
    option: str, options: Mapping[str, Any], values: tuple[Text, ...], mistakes: list[Mistake]
) -> Iterator[str]:
    """Yield an option as it would be typed."""
    known = options[option]
    if len(values) > 1 and not known.multiple:
        mistakes.append((values[0].line, f"`{option[2:]}` takes one value"))
        return
    for value in values:
        if not known.is_flag:
            if value.text:
                yield f"{option}={value.text}"
            else:
                mistakes.append((value.line, f"`{option[2:]}` has no value"))
        elif value.text.lower() in _ON:
            yield option
        elif value.text.lower() in _OFF:
            opposite = known.secondary_opts if option in known.opts else known.opts
            yield from opposite[:1]
        else:
            mistakes.append((value.line, f"`{option[2:]}: {value.text}` must be true or false"))


def argument_names(parameter: Any) -> tuple[str, ...]:
    """Return the names of an argument, such as `node` and `nodes`."""
    metavar = str(parameter.metavar or parameter.name).strip("[].").lower()
    return metavar, f"{metavar}s", str(parameter.name)


def _near(name: str, known: list[str]) -> str:
    return near(name, known) or f"; it has {names(sorted(known), _MOST_NAMES)}"
