"""Run a playbook's failure steps (`when: failed` or `always`), such as a message to the team."""

from __future__ import annotations

import subprocess
from typing import Any

from orchestrator import child_process
from orchestrator.child_process import SHELL_LINES, own_command
from orchestrator.engine import journal, runs
from orchestrator.engine.plan import Plan, Step
from orchestrator.maintenance.playbooks.held_output import program_output
from orchestrator.maintenance.playbooks.steps import PlayCommand, RunShell, TaskParams, environment

KINDS = ("failed", "always")


def run(plan: Plan, failed: str, error: str, *, quiet: bool) -> list[str]:
    """Run each failure step to completion. Return a line for each one that failed.

    With `quiet`, the output of a step is only shown if the step fails, too.
    """
    finished = journal.read(runs.directory(failed)).done
    wrong = []
    steps: list[Step[Any]] = [*plan.steps_of(PlayCommand.Params), *plan.steps_of(RunShell.Params)]
    for step in sorted(steps, key=lambda step: int(step.id.partition("/")[0])):
        params: TaskParams = step.params
        if step.id in finished or params.when not in KINDS:
            continue
        if isinstance(params, PlayCommand.Params):
            argv = own_command(*params.unattended(quiet=quiet))
        else:
            argv = [*SHELL_LINES, step.params.script]
        reads_report = isinstance(params, RunShell.Params)
        env = environment(params.variables, "failed", run=failed, error=error, reads_report=reads_report)
        try:
            with program_output(quiet=quiet) as output:
                child_process.run(argv, env=env, **output).check_returncode()
        except subprocess.CalledProcessError as err:
            wrong.append(f"{params.name} exited with code {err.returncode}")
    return wrong
