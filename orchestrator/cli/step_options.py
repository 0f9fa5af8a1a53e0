"""Set options of playbook steps without editing the file: `-e drain.KEY=VALUE` and `-e stepN.KEY=VALUE`.

They are passed like variables, so they also reach schedules, rehearsals and the clusters of a fleet.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from orchestrator.cli.command_line import find_command
from orchestrator.cli.drain_settings import DRAIN_VARIABLES
from orchestrator.errors import BadUsage
from orchestrator.maintenance.playbooks.file import Task, Text, option_name

STEP_OPTION = re.compile(r"(drain|step[0-9]+)\.[a-z][a-z0-9-]*")


def with_options(tasks: Sequence[Task], given: Mapping[str, str], root: Any) -> tuple[Task, ...]:
    """Return the steps with these options. A value has one line for each time that its option was given."""
    changed = list(tasks)
    for name, value in sorted(given.items()):  # `stepN` comes after `drain`, and overrides it
        scope, _, key = name.partition(".")
        if scope == "drain" and key not in DRAIN_VARIABLES:
            raise BadUsage(f"--var {name}: unknown drain option", remedy=f"use one of: {', '.join(DRAIN_VARIABLES)}")
        is_used = False
        for index, task in enumerate(changed):
            if not task.command:
                continue
            command, _ = find_command(root, task.command.split())
            for option in command.params:
                flag = _matching_flag(option, scope, key, step_number=index + 1)
                if flag is None:
                    continue
                changed[index] = _with_option(task, option, flag, value.split("\n"))
                is_used = True
        if not is_used:
            steps = ", ".join(f"step{number} ({task.name})" for number, task in enumerate(tasks, start=1))
            raise BadUsage(f"--var {name}: no matching step has this option", remedy=f"the steps are: {steps}")
    return tuple(changed)


def _matching_flag(option: Any, scope: str, key: str, *, step_number: int) -> str | None:
    """Return the flag of a step's option if `SCOPE.KEY` refers to it."""
    # The variable identifies a drain option. In other commands, the same flag has another meaning.
    if scope == "drain" and option.envvar == DRAIN_VARIABLES[key]:
        return str(option.opts[0])
    if scope == f"step{step_number}" and f"--{key}" in (*option.opts, *option.secondary_opts):
        return f"--{key}"
    return None


def _with_option(task: Task, option: Any, flag: str, texts: list[str]) -> Task:
    """Extend a repeatable option, or replace the value of any other."""
    values = tuple(Text(text, task.line) for text in texts)
    if option.multiple:
        return replace(task, flags={**task.flags, flag: (*task.flags.get(flag, ()), *values)})
    spellings = (*option.opts, *option.secondary_opts)
    others = {key: value for key, value in task.flags.items() if option_name(key) not in spellings}
    return replace(task, flags={**others, flag: values[-1:]})
