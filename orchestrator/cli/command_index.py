"""What help and shell completion know about each command, without importing it.

Importing a command takes several times as long as the rest of a help text. So `make docs` writes their declarations
to `command_index.json`, and a test keeps that file current.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

FILE = Path(__file__).with_suffix(".json")
ARGUMENTS = "Arguments"
OPTIONS = "Options"
COMMON = "Common options"


class Parameter(NamedTuple):
    """An argument or an option."""

    label: str  # as in the help, such as `-l, --selector LABELS`
    text: str = ""
    heading: str = ""  # "" if the help does not list it
    default: str = ""
    variable: str = ""  # the environment variable that sets it
    names: Sequence[str] = ()  # such as `--selector` and `-l`; none for an argument
    takes_value: bool = True
    repeatable: bool = False
    values: Sequence[str] = ()  # for completion
    completer: str = ""  # the function of `cli/completion.py` that looks up further values


class CommandHelp(NamedTuple):
    """A command."""

    usage: str  # what follows its name
    description: str
    examples: Sequence[str]
    parameters: Sequence[Parameter]
    usual: Sequence[str]  # the options for `-h`, the most important first
    exit_codes: dict[str, str]


def find(name: str) -> CommandHelp | None:
    """Return a command such as `etcd backup`; None if there is none, or if it is only a group."""
    index = _read()
    entry = index["commands"].get(name)
    if entry is None:
        return None
    parameters = [Parameter(**index["parameters"][key]) for key in entry["parameters"]]
    return CommandHelp(**{**entry, "parameters": parameters})


def defaults_of(variable: str) -> list[str]:
    """Return the defaults of the options that an environment variable sets. Commands may have different ones."""
    options = [Parameter(**each) for each in _read()["parameters"].values() if each.get("variable") == variable]
    defaults = (option.default if option.takes_value else str(bool(option.default)).lower() for option in options)
    return sorted(set(filter(None, defaults)))


@cache
def _read() -> dict[str, Any]:
    index: dict[str, Any] = json.loads(FILE.read_text(encoding="utf-8"))
    return index
