"""A command's arguments as data, in the order and spelling in which they were typed."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from orchestrator.messages.text import without_secrets


@dataclass(frozen=True, slots=True)
class Argument:
    """An argument, or an option with its value."""

    option: str  # the first name of the option, such as `--context`; "" for an argument without an option
    value: str | bool  # True or False for a flag
    typed_as: str = field(default="", compare=False)  # such as `-l` for `--selector`
    repeatable: bool = field(default=False, compare=False)

    @property
    def args(self) -> tuple[str, ...]:
        """The words on a command line."""
        if not self.option:
            return (str(self.value),)
        name = self.typed_as or self.option
        if name == "--dry-run":  # as in kubectl, it means `client` on its own, and any other value needs `=`
            return (name if self.value == "client" else f"{name}={self.value}",)
        return (name,) if isinstance(self.value, bool) else (name, self.value)


@dataclass(frozen=True, slots=True)
class ParsedCommand:
    """A command with its arguments."""

    path: tuple[str, ...]  # the names of the command, such as `etcd`, `status`
    arguments: tuple[Argument, ...]
    supported_options: frozenset[str]

    @property
    def positional(self) -> tuple[str, ...]:
        """The arguments without an option."""
        return tuple(str(a.value) for a in self.arguments if not a.option)

    def value_of(self, option: str) -> str:
        """Return the last value of an option, which is the one that Click uses; "" if it was not given."""
        return next((str(a.value) for a in reversed(self.arguments) if a.option == option), "")

    def with_options(self, added: Sequence[Argument]) -> ParsedCommand:
        """Return the command with more options."""
        return replace(self, arguments=_merge_options(self.arguments, added))

    def text(self, program: str) -> str:
        """Return a line for a shell, without passwords and the text of hooks."""
        args: list[str] = []
        after_separator: list[str] = []  # positional arguments that would be mistaken for options
        for argument in self.arguments:
            if not argument.option and _looks_like_option(str(argument.value)):
                after_separator += argument.args
            else:
                args += argument.args
        if after_separator:
            args += ["--", *after_separator]
        quoted = [shlex.quote(arg) for arg in without_secrets(args)]
        return " ".join([program, *self.path, *quoted])


def without_duplicates(options: Sequence[Argument]) -> tuple[Argument, ...]:
    """Return each option once, with its last value. A repeatable option is kept once for each value."""
    return _merge_options(existing=(), added=options)


def _merge_options(existing: Sequence[Argument], added: Sequence[Argument]) -> tuple[Argument, ...]:
    """Append options, without duplicates. Unless an option is repeatable, its new value replaces the old one."""
    merged = list(existing)
    for new in added:
        if new not in merged:
            merged = [old for old in merged if old.repeatable or old.option != new.option]
            merged.append(new)
    return tuple(merged)


def _looks_like_option(arg: str) -> bool:
    return arg.startswith("-") and arg != "-"


def parse_arguments(command: Any, args: Sequence[str]) -> list[Argument] | None:
    """Parse what follows the name of a Click command. Return None if an option is unknown or lacks its value."""
    options = options_by_name(command)
    arguments: list[Argument] = []
    remaining = list(args)
    while remaining:
        arg = remaining.pop(0)
        if arg == "--":
            arguments += [Argument(option="", value=value) for value in remaining]
            break
        if not _looks_like_option(arg):
            arguments.append(Argument(option="", value=arg))
            continue
        name, *attached = _split_option(arg, options)
        remaining = attached + remaining  # parsed next: the option's value, or more short flags
        option = options.get(name)
        if option is None:
            return None
        value: str | bool
        if option.is_flag:
            value = name in option.opts  # False for the `--no-…` form
        elif remaining:
            value = remaining.pop(0)
        else:
            return None
        arguments.append(Argument(option.opts[0], value, typed_as=name, repeatable=option.multiple))
    return arguments


def options_by_name(command: Any) -> dict[str, Any]:
    """Return the options of a Click command, under each of their names."""
    options = {}
    for param in command.params:
        for name in (*param.opts, *param.secondary_opts):
            if name.startswith("-"):
                options[name] = param
    return options


def _split_option(arg: str, options: dict[str, Any]) -> list[str]:
    """Separate an option from what is attached to it, as if they were typed as two words.

    `--to=1.37` becomes `--to 1.37`, `-ojson` becomes `-o json`, and `-vy` becomes `-v -y`.
    """
    if arg == "--dry-run":
        return [arg, "client"]
    if arg.startswith("--"):
        return arg.split("=", 1)
    name, attached = arg[:2], arg[2:]
    if not attached:
        return [name]
    if name in options and options[name].is_flag:
        return [name, f"-{attached}"]
    return [name, attached]
