"""Turn the flags that a playbook's step lacks into flags of `play`.

When a command is refused, its hint says which flags to add. In a playbook, the user never typed that command, so the
hint has to say what to add to `play` instead.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from typing import Any

from orchestrator.cli.drain_settings import DRAIN_VARIABLES
from orchestrator.maintenance.automation.playbooks.commands import PLAYBOOK_OPTIONS


def as_play_flags(flags: Sequence[str], step: str, command: Any) -> str:
    """Return the flags of `play` that pass `flags` to the command of a step, such as `step2`.

    A drain's `--force` becomes `-e drain.force-drain=true`, and `--canary 1` becomes `-e step2.canary=1`.
    """
    args: list[str] = []
    for flag, value in _flags_with_values(flags):
        if flag in PLAYBOOK_OPTIONS:  # `play` has the same flag
            args += [flag] if value is None else [flag, value]
            continue
        drain_key = _drain_key_of(flag, command)
        name = f"drain.{drain_key}" if drain_key else f"{step}.{flag.removeprefix('--')}"
        args += ["-e", f"{name}={'true' if value is None else value}"]
    return shlex.join(args)


def _flags_with_values(flags: Sequence[str]) -> Iterator[tuple[str, str | None]]:
    """Yield each flag with its value, if any. The value may follow a space or `=`, or be the next item."""
    for flag_and_value in re.split(r" (?=--)", " ".join(flags)):
        flag, *values = re.split(r"[ =]", flag_and_value, maxsplit=1)
        yield flag, (values[0] if values else None)


def _drain_key_of(flag: str, command: Any) -> str | None:
    """Return the drain setting that has the same environment variable as this flag of the command."""
    flag_variable = next((option.envvar for option in command.params if flag in option.opts), None)
    return next((key for key, variable in DRAIN_VARIABLES.items() if variable == flag_variable), None)
