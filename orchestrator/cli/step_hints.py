"""Turn the flags that a playbook's step lacks into flags of `play`."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from typing import Any

from orchestrator.cli.drain_settings import DRAIN_VARIABLES
from orchestrator.maintenance.playbooks.commands import PLAYBOOK_OPTIONS


def as_play_flags(flags: Sequence[str], step: str, command: Any) -> str:
    """Return the flags of `play` that pass `flags` to the command of a step, such as `step2`."""
    variables = {name: option.envvar for option in command.params for name in option.opts}
    drain_keys = {variable: key for key, variable in DRAIN_VARIABLES.items()}
    args: list[str] = []
    for text in re.split(r" (?=--)", " ".join(flags)):  # one flag at a time, with its value
        flag, *values = re.split(r"[ =]", text, maxsplit=1)
        if flag in PLAYBOOK_OPTIONS:
            args += [flag, *values]
            continue
        key = drain_keys.get(variables.get(flag) or "")
        name = f"drain.{key}" if key else f"{step}.{flag.removeprefix('--')}"
        args += ["-e", f"{name}={values[0] if values else 'true'}"]
    return shlex.join(args)
