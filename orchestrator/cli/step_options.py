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
    """Return a playbook's steps (`tasks`) with these options. Repeated values are joined with newlines."""
    changed = list(tasks)
    for name, value in sorted(given.items()):  # `stepN` comes after `drain`, and overrides it
        scope, _, key = name.partition(".")
        if scope == "drain" and key not in DRAIN_VARIABLES:
            raise BadUsage(f"--var {name}: unknown drain option", remedy=f"use one of: {', '.join(DRAIN_VARIABLES)}")
        values = value.split("\n")
        updates = [_apply_to_task(task, number, name, values, root) for number, task in enumerate(changed, start=1)]
        if not any(updates):
            steps = ", ".join(f"step{number} ({task.name})" for number, task in enumerate(tasks, start=1))
            raise BadUsage(f"--var {name}: no matching step has this option", remedy=f"the steps are: {steps}")
        changed = [update or task for update, task in zip(updates, changed, strict=True)]
    return tuple(changed)


def _apply_to_task(task: Task, step_number: int, name: str, values: list[str], root: Any) -> Task | None:
    """Return the step with the option `SCOPE.KEY` set; None if that is not one of its options."""
    if not task.command:
        return None
    scope, _, key = name.partition(".")
    command, _ = find_command(root, task.command.split())
    for option in command.params:
        if flag := _matching_flag(option, scope, key, step_number=step_number):
            return _with_option(task, option, flag, values)
    return None


def _matching_flag(option: Any, scope: str, key: str, *, step_number: int) -> str | None:
    """Return the flag of a step's option if `SCOPE.KEY` refers to it."""
    # Drain options are matched by their environment variable: other commands use the same flags differently.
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
