"""The value of `--at` as systemd's `OnCalendar`. Source: systemd.time(7), "Calendar events"."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import tzinfo

from orchestrator.commands.schedule.expression import Expression
from orchestrator.commands.schedule.programs import NOT_FOUND, run
from orchestrator.commands.schedule.times import REBOOT, is_reboot, parse_times, parse_weekly
from orchestrator.engine.window import DAYS, local_zone
from orchestrator.errors import BadUsage


@dataclass(frozen=True, slots=True)
class Calendar:
    """When a timer elapses."""

    events: tuple[str, ...]  # one for each `OnCalendar` line
    expressions: tuple[Expression, ...] = ()  # the same times, if they are known
    warning: str = ""


def calendar_of(at: str) -> Calendar:
    """Return the times of a timer. systemd's own syntax is passed on unchanged, except for days and one time."""
    if is_reboot(at):
        raise BadUsage(
            f"a systemd timer cannot express {REBOOT}: it would also start when it is installed",
            remedy="use cron instead",
            with_flags=("--cron",),
        )
    if parse_weekly(at):
        return _translate(at)
    checked = run("systemd-analyze", "calendar", at)
    if checked.returncode == 0:
        return _unchanged(at, checked.stdout)
    try:
        return _translate(at)
    except BadUsage as err:
        may_be_calendar_event = len(at.split()) < 5 and not at.startswith("@")
        if checked.returncode == NOT_FOUND and may_be_calendar_event:  # it cannot be checked
            return Calendar((at,))
        raise BadUsage(
            str(err), remedy=f"{err.remedy}\nsystemd.time(7) has more forms, such as '*-*~01 03:00'"
        ) from err


def _translate(at: str) -> Calendar:
    expressions = parse_times(at)
    return Calendar(tuple(event for each in expressions for event in on_calendar(each, local_zone())), expressions)


def _unchanged(at: str, analysis: str) -> Calendar:
    """Return a calendar event as it was typed. `analysis` is the output of `systemd-analyze calendar`."""
    if "Next elapse: never" in analysis:
        return Calendar((at,), warning=f'the timer will never run: "{at}" matches no time in the future')
    try:
        expressions = parse_times(at)
    except BadUsage:
        return Calendar((at,))
    if ":" not in at:  # a word, such as `hourly`
        return Calendar((at,), expressions)
    # Both read `03:00,15:00`, but to systemd it means the minutes 00 and 15 after 3 o'clock.
    spaced = at.replace(",", ", ")
    return Calendar((at,), warning=f"to systemd, \"{at}\" is a list of minutes. For two times, use --at '{spaced}'")


def on_calendar(expression: Expression, zone: tzinfo | None) -> tuple[str, ...]:
    """Return the calendar events that together match the same times as a cron expression."""
    if expression.matches_either_day:  # in one event, both days have to match
        by_day, by_weekday = replace(expression, weekday="*"), replace(expression, day="*")
        return (*on_calendar(by_day, zone), *on_calendar(by_weekday, zone))
    from_monday = sorted((day - 1) % 7 for day in expression.weekdays)
    weekdays = "" if expression.weekday == "*" else ",".join(DAYS[day].capitalize() for day in from_monday)
    date = f"*-{_component(expression.month, expression.months)}-{_component(expression.day, expression.days)}"
    time = f"{_component(expression.hour, expression.hours)}:{_component(expression.minute, expression.minutes)}:00"
    return (f"{weekdays} {date} {time} {zone or ''}".strip(),)


def _component(field: str, values: Iterable[int]) -> str:
    return "*" if field == "*" else ",".join(f"{value:02}" for value in values)
