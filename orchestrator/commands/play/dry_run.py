"""Give the steps of a playbook a dry run, each in a child process."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping

from orchestrator.cli.command_line import AFTER_CHANGES_VARIABLE, STEP_POSITION_VARIABLE, options_of
from orchestrator.cli.output import discard, say
from orchestrator.errors import (
    ApiError,
    CommandFailed,
    Refused,
)
from orchestrator.local import child_process
from orchestrator.local.child_process import own_command
from orchestrator.maintenance.automation.playbooks.file import Playbook
from orchestrator.maintenance.automation.playbooks.held_output import program_output
from orchestrator.maintenance.automation.playbooks.steps import PlayCommand
from orchestrator.messages.text import MASK, without_passwords
from orchestrator.operations import WORK_NEEDED, App

_WHEN_SUFFIXES = {"ok": "", "always": ", even after a failure", "failed": ", only after a failure"}
_SECRET_NAME = re.compile("token|secret|pass|key|cred|auth|hook|url", re.IGNORECASE)
#: Exit codes of a dry run that found no problem.
_DRY_RUN_OK = (0, WORK_NEEDED)


def dry_run_steps(app: App, playbook: Playbook, commands: Mapping[int, PlayCommand.Params], *, quiet: bool) -> None:
    """Show what each command would do, before the first one starts. With `quiet`, show only what would be refused."""
    log = discard if quiet else say
    problems = []
    follows_changes = False
    if app.settings.verbose and not app.settings.yes:
        for name, value in playbook.variables.items():
            log(f"variable {name}={MASK if _SECRET_NAME.search(name) else without_passwords(value)}")
    for number, task in enumerate(playbook.tasks, start=1):
        log(f"step {number} of {len(playbook.tasks)}: {task.name}{_WHEN_SUFFIXES[task.when]}")
        follows_changes |= bool(task.shell) and task.when != "failed"
        if task.shell and not app.settings.yes:  # for review; the log of an unattended run must not get its tokens
            log("\n".join(f"  {line}" for line in task.shell.strip().splitlines()))
            continue
        if not task.command or task.when == "failed":
            continue
        if "--dry-run" in options_of(commands[number].args):  # the command supports the flag
            try:
                variables = {
                    STEP_POSITION_VARIABLE: f"step{number}",
                    AFTER_CHANGES_VARIABLE: "1" if follows_changes else "",
                }
                follows_changes |= _dry_run_step(app, playbook, commands[number], variables, quiet=quiet)
            except CommandFailed as err:
                problems.append(str(err))
                if err.rc == ApiError.exit_code:  # each later step would wait for the API again
                    break
    if problems:
        raise Refused("\n".join(problems), remedy="see the output above; nothing was changed")


def _dry_run_step(
    app: App, playbook: Playbook, step: PlayCommand.Params, variables: Mapping[str, str], *, quiet: bool
) -> bool:
    """Give one command a dry run, and return whether it has work to do. Raise CommandFailed if it finds a problem."""
    argv = own_command(*step.line("--dry-run"))
    env = {**os.environ, **playbook.environment, **variables}
    with program_output(quiet=quiet) as output:  # with `quiet`, the output is only shown if this block raises
        code = child_process.run(argv, process_factory=app.start_process, env=env, **output).returncode
        if code not in _DRY_RUN_OK:
            raise CommandFailed(f"{step.name}: its dry run exited with code {code}", remedy="", rc=code)
    return code == WORK_NEEDED
