"""Handle a failed playbook: run its failure steps (`when: failed` or `always`), such as a message to the team.

The run has already stopped at the failed step, so they are started here directly. A step is either an orchestrator
command (`PlayCommand`) or a shell script (`RunShell`).
"""

from __future__ import annotations

import subprocess
from typing import Any

from orchestrator.cluster.user_commands import local_environment, script_argv
from orchestrator.commands.play.undo import cordoned_by_commands
from orchestrator.engine import journal, runs
from orchestrator.engine.plan import Plan, Step
from orchestrator.errors import CommandFailed, Interrupted, OrchestratorError
from orchestrator.kube.kubeconfig import Choice
from orchestrator.local import child_process
from orchestrator.local.child_process import own_command
from orchestrator.maintenance.automation.playbooks.held_output import program_output
from orchestrator.maintenance.automation.playbooks.steps import PlayCommand, RunShell, TaskParams, run_variables
from orchestrator.operations import App

_RUN_AFTER_FAILURE = ("failed", "always")


def handle_failure(app: App, plan: Plan, err: OrchestratorError, *, quiet: bool) -> None:
    """Run the failure steps if a playbook failed, and note which nodes it leaves out of service."""
    if not err.run:  # it failed before a run had started
        return
    if not isinstance(err, Interrupted):
        for failed in _run_failure_steps(plan, err.run, str(err), app.session.choice, quiet=quiet):
            err.add_note(failed)
    for cordoned in cordoned_by_commands(app, err.run):
        err.add_note(f"still cordoned: {cordoned}")


def _run_failure_steps(plan: Plan, failed_run: str, error: str, choice: Choice, *, quiet: bool) -> list[str]:
    """Run each failure step to completion. Return a line for each one that failed.

    `choice` is the kubeconfig context. With `quiet`, the output of a step is only shown if the step fails, too.
    """
    recorded = journal.read(runs.directory(failed_run))
    problems = []
    for step in _steps_in_playbook_order(plan):
        params: TaskParams = step.params
        has_run = step.id in recorded.done or step.id in recorded.history  # includes the step that failed
        if has_run or params.when not in _RUN_AFTER_FAILURE:
            continue
        if isinstance(params, PlayCommand.Params):
            argv = own_command(*params.args_without_prompt(quiet=quiet))
        else:
            argv = list(script_argv(step.params.script))
        save_report = isinstance(params, RunShell.Params)  # a script can read it from $ORCHESTRATOR_REPORT
        variables = run_variables(params.variables, "failed", run=failed_run, error=error, save_report=save_report)
        try:
            with local_environment(choice, variables) as env, program_output(quiet=quiet) as output:
                child_process.run(argv, env=env, **output).check_returncode()
        except subprocess.CalledProcessError as err:
            problems.append(f"{params.name} exited with code {err.returncode}")
        except CommandFailed as err:
            problems.append(f"{params.name} could not start: {err}")
    return problems


def _steps_in_playbook_order(plan: Plan) -> list[Step[Any]]:
    steps: list[Step[Any]] = [*plan.steps_of(PlayCommand.Params), *plan.steps_of(RunShell.Params)]
    return sorted(steps, key=_wave_number)


def _wave_number(step: Step[Any]) -> int:
    return int(step.id.partition("/")[0])
