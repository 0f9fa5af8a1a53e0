"""The plan of a playbook, and the plan that undoes it."""

from __future__ import annotations

from collections.abc import Mapping

from orchestrator.engine.plan import History, Plan, PlanBuilder
from orchestrator.maintenance.playbooks.file import Playbook
from orchestrator.maintenance.playbooks.steps import PlayCommand, RunShell, UndoCommand

KIND = "play"


def play(playbook: Playbook, commands: Mapping[int, PlayCommand.Params], *, name: str, title: str) -> Plan:
    """Plan one step after another. `commands` maps the number of a step, from 1, to its command."""
    build = PlanBuilder(plan=name)
    for number, task in enumerate(playbook.tasks, start=1):
        # The label is used as the step's node name. It must not contain `/`, which separates the parts of a step ID.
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


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Undo the command that was running."""
    build = PlanBuilder(undone_run=run)
    begun = [step for step in plan.steps_of(PlayCommand.Params) if step.id in history]
    if begun:
        params = UndoCommand.Params(plan=begun[-1].params.plan, step=begun[-1].id)
        build.add(begun[-1].node, params, timeout_s=None)
    return build.plan("release", f"release {run}")  # stored plans call an undo `release`
