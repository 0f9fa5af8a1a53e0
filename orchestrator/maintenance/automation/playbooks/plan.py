"""The plan of a playbook, and the plan that undoes it.

A playbook is a YAML file whose steps are orchestrator commands or local shell scripts. Each command runs as a child
process, with a run of its own.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from orchestrator.engine.plan import History, Plan, PlanBuilder, Step
from orchestrator.maintenance.automation.playbooks.file import Playbook
from orchestrator.maintenance.automation.playbooks.steps import PlayCommand, RunShell, UndoCommand

KIND = "play"


def play(playbook: Playbook, commands: Mapping[int, PlayCommand.Params], *, name: str, title: str) -> Plan:
    """Plan one step after another. `commands` maps the number of a step, from 1, to its command."""
    build = PlanBuilder(plan=name)
    for number, task in enumerate(playbook.tasks, start=1):
        # The label becomes the step's `task_name`. It must not contain `/`, which separates the parts of a step ID.
        label = f"step {number} ({task.name.replace('/', '_')})"
        if task.shell:
            variables = playbook.environment
            build.add(
                label,
                RunShell.Params(name=task.name, when=task.when, variables=variables, script=task.shell),
                timeout_s=None,
            )
        else:
            build.add(label, commands[number], timeout_s=None)
    return build.plan(KIND, title)


def task_name(step: Step[Any]) -> str:
    """Return a name such as `step 2 (drain)`. A playbook's steps have no node, so `Step.node` stores this instead."""
    return step.node


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Plan to undo the command that was running. The user undoes finished commands by their own run IDs."""
    build = PlanBuilder(undone_run=run)
    begun = [step for step in plan.steps_of(PlayCommand.Params) if step.id in history]
    if begun:
        last_command = begun[-1]
        params = UndoCommand.Params(plan=last_command.params.plan, step=last_command.id)
        build.add(task_name(last_command), params, timeout_s=None)
    return build.plan("release", f"release {run}")  # stored plans call an undo `release`
