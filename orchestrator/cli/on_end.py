"""Run the user's `on-end` hook after a run or a refusal.

The hook is a shell script from the settings, such as one that sends a notification. A refusal is a command that was
meant to begin a run, and failed before that.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from orchestrator.cli import refusal
from orchestrator.cli.command_line import CommandLine
from orchestrator.cli.output import warn
from orchestrator.cli.repeated_refusal import notify_unless_repeated
from orchestrator.cluster.user_commands import ON_END, local_environment, script_argv
from orchestrator.engine.journal import Journal
from orchestrator.engine.stopping import stopping
from orchestrator.errors import CommandFailed, Interrupted, Paused
from orchestrator.kube.kubeconfig import Choice
from orchestrator.local.child_process import ChildProcess
from orchestrator.maintenance.automation.playbooks.steps import playbook_variables, run_variables
from orchestrator.messages.text import without_passwords
from orchestrator.operations import App
from orchestrator.output.console import notice

LIMIT_S = 30.0
#: An error can list hundreds of pods, and Linux limits the size of the environment.
_MAX_CHARACTERS = 4000
#: Exit code -> outcome; all others are `failed`. 141 only means that stdout was closed.
_OUTCOMES = {0: "ok", 141: "ok", Paused.exit_code: "paused", Interrupted.exit_code: "stopped"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Notification:
    """The event that is passed to the hook, in environment variables."""

    event: str  # `run`, `refusal` or `rollout`
    title: str
    cluster: str
    exit_code: int  # decides the outcome, so that a hook never sees `ok` unless the work is done
    error: str
    run: str = ""
    variables: Mapping[str, str] = field(default_factory=dict)  # those that only this event has
    kubeconfig: Choice | None = None  # the context for kubectl, if the event is about one cluster


def report_exit(app: App, journal: Journal, settings: Mapping[str, Any], exit_code: int, error: str) -> None:
    """Tell the hook how a run ended."""
    kubeconfig = app.session.choice
    cluster = kubeconfig.context or kubeconfig.cluster or app.session.server
    ended = Notification(
        event="run",
        title=journal.plan.title,
        cluster=cluster,
        exit_code=exit_code,
        error=error,
        run=journal.run,
        variables=playbook_variables(journal.plan),
        kubeconfig=kubeconfig,
    )
    notify(settings, ended)


def report_refusal(line: CommandLine, exit_code: int, error: str) -> None:
    """Tell the hook that a command ended before its run began."""
    refused = Notification(
        event="refusal",
        title=refusal.title_of(line),
        cluster=refusal.context_of(line),
        exit_code=exit_code,
        error=error or f"exited with code {exit_code} before its run began",
        kubeconfig=refusal.kubeconfig_of(line),
    )
    notify_unless_repeated(line, refused.error, lambda: notify(line.settings, refused))


def notify(settings: Mapping[str, Any], notification: Notification) -> bool:
    """Run the hook, and return whether there is one and it succeeded.

    `settings` has the values of the settings file. The environment variable wins over them.
    """
    script = os.environ.get(ON_END, settings.get(ON_END, ""))
    if not script:
        return False
    error_line = _as_environment_value(notification.error)
    outcome = _OUTCOMES.get(notification.exit_code, "failed")
    variables = {
        **run_variables(
            notification.variables, outcome, run=notification.run, error=error_line, save_report=bool(notification.run)
        ),
        "ORCHESTRATOR_EVENT": notification.event,
        "ORCHESTRATOR_EXIT_CODE": str(notification.exit_code),
        "ORCHESTRATOR_TITLE": notification.title,
        "ORCHESTRATOR_CLUSTER": notification.cluster,
    }
    if notification.kubeconfig is None:  # otherwise, kubectl would use the current context, which may be any cluster
        variables["KUBECONFIG"] = os.devnull
    try:
        with local_environment(notification.kubeconfig, variables) as env:
            problem = run_script(script, env)
    except CommandFailed as err:
        problem = f"could not start: {err}"
    if problem:
        warn(f"warning: the on-end hook {problem}; the run and its exit code are not affected")
    return not problem


def _as_environment_value(text: str) -> str:
    """Return text as one line of limited length, without passwords."""
    words = text.replace("\0", " ").split()  # a variable cannot contain NUL
    return without_passwords(" ".join(words))[:_MAX_CHARACTERS]


def run_script(script: str, env: Mapping[str, str], limit_s: float = LIMIT_S) -> str:
    """Run a shell command, and kill it after `limit_s`. Return what went wrong, or "".

    The command gets its own session, so that the Ctrl-C that stopped the run does not also kill the notification.
    """

    def on_stop_signal(_: object) -> None:
        notice(f"the on-end hook is still running; it times out after {limit_s:g}s")

    with stopping(on_stop_signal):
        try:
            process: ChildProcess[bytes] = ChildProcess(
                script_argv(script), env=env, stdin=subprocess.DEVNULL, stdout=sys.stderr, start_new_session=True
            )
        except (OSError, ValueError) as err:
            return f"could not start: {err}"
        with process:
            try:
                code = process.wait(limit_s)
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                return f"timed out after {limit_s:g}s"
    return f"exited with code {code}" if code else ""
