"""A playbook that cron or a systemd timer runs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from orchestrator.errors import BadUsage

#: Schedules for the same hour, and missed ones that start after a boot, run one after another.
LOCK_WAIT_S = 6 * 3600


@dataclass(frozen=True, slots=True)
class Job:
    """A playbook to schedule."""

    playbook: str  # the file, or the name of a built-in playbook
    at: str  # the value of `--at`
    argv: tuple[str, ...]  # the command line. The program is an absolute path
    directory: str  # the working directory
    environment: Mapping[str, str]  # the variables that the command needs

    def __post_init__(self) -> None:
        """Reject text that systemd or cron would not pass on unchanged."""
        variables = (f"{name}={value}" for name, value in self.environment.items())
        for text in (self.at, self.playbook, self.directory, *self.argv, *variables):
            if "\\" in text or not text.isprintable():
                raise BadUsage(f"{text!r} cannot be scheduled", remedy="remove the backslashes and control characters")


@dataclass(frozen=True, slots=True)
class Scheduled:
    """A schedule that is installed."""

    playbook: str  # as in `Job`
    at: str  # the times
    next: str  # when it runs next; "" if that is not known
    last: str  # the result and time of its last run; "" if that is not known
    location: str  # the path of the timer, or `crontab`


def wait_flag(wait_s: int) -> str:
    """Return the flag that makes a playbook wait this long for the cluster's lock."""
    minutes = wait_s // 60
    return f"--wait={minutes}m" if minutes % 60 else f"--wait={minutes // 60}h"
