"""A playbook that cron or a systemd timer runs, and the parser for its times (`schedule install --at`)."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from orchestrator.engine import window
from orchestrator.engine.window import DAYS, Window
from orchestrator.errors import BadUsage

#: Not 02:00: daylight saving time skips that once a year.
EXAMPLE = "daily 03:00"
#: Schedules for the same hour, and missed ones that start after a boot, run one after another.
WAIT_FOR_LOCK = "--wait=6h"
#: Optional days, and then a time such as `10pm`, `10:30pm` or `22:30`.
_WEEKLY = re.compile(r"([a-z, -]*?)\s*(\d{1,2}(?::\d{2})?\s*[ap]m|\d{1,2}:\d{2})", re.IGNORECASE)
#: A cron expression whose five fields mean a time on days of the week.
_CRON = re.compile(r"(\d{1,2})\s+(\d{1,2})\s+\*\s+\*\s+(\*|[\w,-]+)")


@dataclass(frozen=True, slots=True)
class Job:
    """A playbook to schedule."""

    playbook: str  # the file, or the name of a built-in playbook
    at: str  # the times, such as `daily 03:00`, or as systemd's `OnCalendar`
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


def parse_weekly(at: str) -> Window | None:
    """Parse days and a time, such as `daily 03:00`, `sat,sun 10:30pm` or `30 22 * * 0,6`. Otherwise return None.

    The window begins at that time on these days, by the local clock.
    """
    text = at.strip()
    match = _WEEKLY.fullmatch(_cron_to_days_and_time(text) or text)
    if not match:
        return None
    days, start = match.groups()
    try:
        return window.parse(f"{days} {start}-24:00")  # a window needs an end, but only its start is used
    except BadUsage:
        return None


def _cron_to_days_and_time(text: str) -> str | None:
    """Turn `30 22 * * 0,6` into `sun,sat 22:30`. Return None if the text is not a weekly cron expression."""
    cron = _CRON.fullmatch(text)
    if not cron:
        return None
    minute, hour, weekdays = cron.groups()
    # Source: crontab(5): 0 and 7 are Sunday.
    weekdays = weekdays.replace("0-7", "daily").replace("*", "daily")
    days = re.sub(r"\b[0-7]\b", lambda number: _day_name(int(number[0])), weekdays)
    return f"{days} {hour}:{int(minute):02}"


def _day_name(cron_number: int) -> str:
    return DAYS[(cron_number - 1) % 7]  # DAYS starts on Monday, which is 1 in cron
