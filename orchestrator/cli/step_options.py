"""Set options of playbook steps without editing the file: `-e drain.KEY=VALUE` and `-e stepN.KEY=VALUE`.

They are passed like variables, so they also reach schedules, rehearsals and the clusters of a fleet.

`-e drain.force-drain=true` adds `--force` to every step that drains. `-e step2.canary=1` adds `--canary 1` to step 2.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from orchestrator.cli.command_line import find_command
from orchestrator.cli.drain_settings import DRAIN_VARIABLES
from orchestrator.errors import BadUsage
from orchestrator.maintenance.automation.playbooks.file import Task, Text, option_name

STEP_OPTION = re.compile(r"(drain|step[0-9]+)\.[a-z][a-z0-9-]*")


def with_options(tasks: Sequence[Task], overrides: Mapping[str, str], root_command: Any) -> tuple[Task, ...]:
    """Return a playbook's steps (`tasks`) with these options.

    `overrides` maps `SCOPE.KEY` to its values, one per line. `root_command` is Click's tree of all commands.
    """
    changed = list(tasks)
    for name, value in sorted(overrides.items()):  # `stepN` comes after `drain`, and overrides it
        scope, _, key = name.partition(".")
        if scope == "drain" and key not in DRAIN_VARIABLES:
            raise BadUsage(f"--var {name}: unknown drain option", remedy=f"use one of: {', '.join(DRAIN_VARIABLES)}")
        targets = list(_find_targets(tasks, scope, key, root_command))
        if not targets:
            steps = ", ".join(f"step{number} ({task.name})" for number, task in enumerate(tasks, start=1))
            raise BadUsage(f"--var {name}: no matching step has this option", remedy=f"the steps are: {steps}")
        for index, click_option, flag in targets:
            changed[index] = _with_option(changed[index], click_option, flag, value.split("\n"))
    return tuple(changed)


class _OptionOfStep(NamedTuple):
    step_index: int
    click_option: Any
    flag: str


def _find_targets(tasks: Sequence[Task], scope: str, key: str, root_command: Any) -> Iterator[_OptionOfStep]:
    """Yield the option that `SCOPE.KEY` refers to, for each step that has it."""
    for index, task in enumerate(tasks):
        if not task.command:
            continue
        command, _ = find_command(root_command, task.command.split())
        for click_option in command.params:
            if flag := _matching_flag(click_option, scope, key, step_number=index + 1):
                yield _OptionOfStep(index, click_option, flag)
                break


def _matching_flag(click_option: Any, scope: str, key: str, *, step_number: int) -> str | None:
    """Return the flag of a step's option if `SCOPE.KEY` refers to it."""
    # Drain options are matched by their environment variable: other commands use the same flags differently.
    if scope == "drain" and click_option.envvar == DRAIN_VARIABLES[key]:
        return str(click_option.opts[0])
    if scope == f"step{step_number}" and f"--{key}" in (*click_option.opts, *click_option.secondary_opts):
        return f"--{key}"
    return None


def _with_option(task: Task, click_option: Any, flag: str, texts: list[str]) -> Task:
    """Extend a repeatable option, or replace the value of any other."""
    values = tuple(Text(text, task.line) for text in texts)
    if click_option.multiple:
        return replace(task, flags={**task.flags, flag: (*task.flags.get(flag, ()), *values)})
    spellings = (*click_option.opts, *click_option.secondary_opts)
    others = {key: value for key, value in task.flags.items() if option_name(key) not in spellings}
    return replace(task, flags={**others, flag: values[-1:]})
