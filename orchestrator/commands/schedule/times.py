"""The value of `--at`: days and times, a cron expression, or a word such as `hourly`."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import pairwise

from orchestrator.commands.schedule.expression import Expression, InvalidExpression
from orchestrator.engine import window
from orchestrator.engine.window import DAYS, Window
from orchestrator.errors import BadUsage

#: Not 02:00: daylight saving time skips that once a year.
EXAMPLE = "daily 03:00"
_EXAMPLES = f"'{EXAMPLE}', 'sat,sun 22:30', hourly or '17 */6 * * *'"
#: The only macro that is not a time. Only cron has it.
REBOOT = "@reboot"
_WORDS = {
    # Source: crontab(5).
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    # Source: systemd.time(7). Its week begins on Monday.
    "minutely": "* * * * *",
    "hourly": "0 * * * *",
    "daily": "0 0 * * *",
    "weekly": "0 0 * * 1",
    "monthly": "0 0 1 * *",
    "quarterly": "0 0 1 1,4,7,10 *",
    "semiannually": "0 0 1 1,7 *",
    "yearly": "0 0 1 1 *",
    "annually": "0 0 1 1 *",
}
#: A time such as `10pm`, `10:30pm` or `22:30`.
_TIME = r"(?:\d{1,2}(?::\d{2})?\s*[ap]m|\d{1,2}:\d{2})"
#: Optional days, and then times.
_DAYS_AND_TIMES = re.compile(rf"([a-z, -]*?)\s*({_TIME}(?:[,\s]+(?:and\s+)?{_TIME})*)", re.IGNORECASE)
#: A cron expression whose five fields mean a time on days of the week.
_WEEKLY_CRON = re.compile(r"(\d{1,2})\s+(\d{1,2})\s+\*\s+\*\s+(\*|[\w,-]+)")
_MINUTES_PER_DAY = 24 * 60


def parse_times(at: str) -> tuple[Expression, ...]:
    """Return `--at` as cron expressions. There are several only for a list of times that one cannot express."""
    text = at.strip()
    if starts := _parse_days_and_times(text):
        return _as_expressions(starts)
    text = _WORDS.get(text.lower(), text)
    try:
        return (Expression.parse(text),)
    except InvalidExpression as err:
        is_meant_as_cron = len(text.split()) >= 4 and ":" not in text
        why = f": {err}" if is_meant_as_cron else ""
        raise BadUsage(f'invalid --at "{at}"{why}', remedy=f"for example --at {_EXAMPLES}") from err


def is_reboot(at: str) -> bool:
    """Return whether `--at` is the macro `@reboot`, which `parse_times` rejects."""
    return at.strip().lower() == REBOOT


def parse_weekly(at: str) -> Window | None:
    """Parse days and one time, such as `daily 03:00`, `sat,sun 10:30pm` or `30 22 * * 0,6`. Otherwise return None.

    The window begins at that time on these days, by the local clock.
    """
    starts = _parse_days_and_times(at.strip())
    return starts[0] if len(starts) == 1 else None


def shortest_interval_s(expressions: Iterable[Expression]) -> int:
    """Return the shortest time between two runs, as if they ran every day."""
    starts = set()
    for expression in expressions:
        minutes = expression.minutes
        starts |= {hour * 60 + minute for hour in expression.hours for minute in minutes}
    until_tomorrow = [*sorted(starts), min(starts) + _MINUTES_PER_DAY]
    return 60 * min(later - earlier for earlier, later in pairwise(until_tomorrow))


def _parse_days_and_times(text: str) -> list[Window]:
    """Return a window that opens at each of the times; none if the text has another form."""
    match = _DAYS_AND_TIMES.fullmatch(_cron_to_days_and_time(text) or text)
    if not match:
        return []
    days, times = match.groups()
    try:
        # A window needs an end, but only its start is used.
        return [window.parse(f"{days} {start}-24:00") for start in re.findall(_TIME, times, re.IGNORECASE)]
    except BadUsage:
        return []


def _cron_to_days_and_time(text: str) -> str | None:
    """Turn `30 22 * * 0,6` into `sun,sat 22:30`. Return None if the text is not a weekly cron expression.

    So its days may be anything that a window accepts, such as `fri-mon`, which cron itself does not.
    """
    cron = _WEEKLY_CRON.fullmatch(text)
    if not cron:
        return None
    minute, hour, weekdays = cron.groups()
    # Source: crontab(5): 0 and 7 are Sunday.
    weekdays = weekdays.replace("0-7", "daily").replace("*", "daily")
    days = re.sub(r"\b[0-7]\b", lambda number: _day_name(int(number[0])), weekdays)
    return f"{days} {hour}:{int(minute):02}"


def _day_name(cron_number: int) -> str:
    return DAYS[(cron_number - 1) % 7]  # DAYS starts on Monday, which is 1 in cron


def _as_expressions(starts: Sequence[Window]) -> tuple[Expression, ...]:
    """Return the beginnings of windows as few expressions: minutes that have the same hours and days share one."""
    hours_of: dict[tuple[str, int], set[int]] = defaultdict(set)
    for start in starts:
        weekdays = _as_list((day + 1) % 7 for day in start.days)  # in a Window, Monday is 0
        hours_of[weekdays, start.opens.minute].add(start.opens.hour)
    minutes_of: dict[tuple[str, str], list[int]] = defaultdict(list)
    for (weekdays, minute), hours in hours_of.items():
        minutes_of[weekdays, _as_list(hours)].append(minute)
    return tuple(
        Expression.parse(f"{_as_list(minutes)} {hour_list} * * {weekdays}")
        for (weekdays, hour_list), minutes in minutes_of.items()
    )


def _as_list(values: Iterable[int]) -> str:
    return ",".join(map(str, sorted(values)))
