"""Run the user's `on-end` hook after a run."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Mapping
from typing import Any

from orchestrator.child_process import SHELL_LINES, ChildProcess
from orchestrator.cli.output import warn
from orchestrator.engine.journal import Journal
from orchestrator.engine.stopping import stopping
from orchestrator.errors import Interrupted, Paused
from orchestrator.maintenance.playbooks.steps import ON_END, environment
from orchestrator.operations import App
from orchestrator.output.console import notice
from orchestrator.text import without_passwords

LIMIT_S = 30.0
#: An error can list hundreds of pods, and Linux limits the size of the environment.
_MOST_CHARACTERS = 4000
#: Exit code -> outcome; all others are `failed`. 141 only means that stdout was closed.
_OUTCOMES = {0: "ok", 141: "ok", Paused.exit_code: "paused", Interrupted.exit_code: "stopped"}


def report_exit(app: App, run: Journal, settings: Mapping[str, Any], exit_code: int, error: str) -> None:
    """Run the hook, if there is one, with the run's result in its environment.

    `settings` has the values of the settings file. The environment variable wins over them.
    """
    script = os.environ.get(ON_END, settings.get(ON_END, ""))
    if not script:
        return
    choice = app.session.choice
    line = without_passwords(" ".join(error.replace("\0", " ").split()))[:_MOST_CHARACTERS]
    env = {
        **environment({}, _OUTCOMES.get(exit_code, "failed"), run=run.run, error=line),
        "ORCHESTRATOR_EXIT_CODE": str(exit_code),
        "ORCHESTRATOR_TITLE": run.plan.title,
        "ORCHESTRATOR_CLUSTER": choice.context or choice.cluster or app.session.server,
    }
    if problem := run_line(script, env):
        warn(f"warning: the on-end hook {problem}; the run and its exit code are not affected")


def run_line(script: str, env: Mapping[str, str], limit_s: float = LIMIT_S) -> str:
    """Run a shell command, and kill it after `limit_s`. Return what went wrong, or "".

    The command gets its own session, so that the Ctrl-C that stopped the run does not also kill the notification.
    """
    with stopping(lambda _: notice(f"the on-end hook is still running; it times out after {limit_s:g}s")):
        try:
            program: ChildProcess[bytes] = ChildProcess(
                [*SHELL_LINES, script], env=env, stdin=subprocess.DEVNULL, stdout=sys.stderr, start_new_session=True
            )
        except (OSError, ValueError) as err:
            return f"could not start: {err}"
        with program:
            try:
                code = program.wait(limit_s)
            except subprocess.TimeoutExpired:
                os.killpg(program.pid, signal.SIGKILL)
                return f"timed out after {limit_s:g}s"
    return f"exited with code {code}" if code else ""
