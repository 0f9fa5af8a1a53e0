"""The command line and the environment with which systemd or cron starts a playbook."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path

from orchestrator.commands.schedule.job import wait_flag

#: Variables that a login session has and a service lacks. They locate programs, settings and runs.
_LOGIN_VARIABLES = ("HOME", "PATH", "TZ", "XDG_CONFIG_HOME", "XDG_STATE_HOME")


def play_argv(
    playbook: str, context: str, variables: Sequence[str], metrics_file: Path | None, lock_wait_s: int
) -> tuple[str, ...]:
    """Return the command line that the scheduler runs."""
    flags = [f"--context={context}"] if context else []
    flags += [f"--var={text}" for text in variables]
    if metrics_file:
        flags.append(f"--metrics-file={metrics_file.absolute()}")
    flags.append(wait_flag(lock_wait_s))
    # -P: a directory `orchestrator` in the working directory is not the program.
    return (sys.executable, "-P", "-m", "orchestrator", "play", playbook, *flags, "--yes", "--quiet")


def job_environment(kubeconfig_files: Sequence[Path], settings: Path | None) -> dict[str, str]:
    """Return the variables with which a scheduled run finds the same files as this one."""
    environment = {variable: os.environ[variable] for variable in _LOGIN_VARIABLES if variable in os.environ}
    if kubeconfig_files:
        environment["KUBECONFIG"] = os.pathsep.join(str(file.absolute()) for file in kubeconfig_files)
    if settings:
        environment["ORCHESTRATOR_CONFIG"] = str(settings.absolute())
    return environment
