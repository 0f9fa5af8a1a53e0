"""Cron expressions, with the meaning that crontab(5) gives them, in a form that Kubernetes accepts too.

cronsim evaluates them. It also accepts seconds, `L` and `#`, which neither cron nor Kubernetes does.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from itertools import takewhile

from cronsim import CronSim, CronSimError


class InvalidExpression(ValueError):
    """The text is not a cron expression, or never matches. The message says why."""


@dataclass(frozen=True, slots=True)
class _Field:
    name: str
    first: int
    last: int
    probe: str  # an expression with this field as `{}`, which matches each of its values within any year
    directive: str  # the value of a time, for `strftime`

    def values(self, text: str) -> tuple[int, ...]:
        """Return the values that the text of this field matches."""
        start = datetime(2000, 12, 31, 23, 59)  # noqa: DTZ001  no zone, so no daylight saving time
        matches = takewhile(lambda match: match.year == 2001, CronSim(self.probe.format(text), start))
        return tuple(sorted({int(match.strftime(self.directive)) for match in matches}))

    def normalize(self, text: str) -> str:
        """Return the text with only such terms as every cron reads in the same way."""
        terms = [self._normalize_term(term) for term in text.split(",")]
        normalized = ",".join(terms)
        return "*" if len(self.values(normalized)) == self.last - self.first + 1 else normalized

    def _normalize_term(self, term: str) -> str:
        match = _TERM.fullmatch(term)
        invalid = InvalidExpression(
            f"`{term}` is not a valid {self.name}: use {self.first} to {self.last}, ascending ranges, lists and steps"
        )
        if not match:
            raise invalid
        first, last, step = match.group("first", "last", "step")
        is_open_range = bool(first and step and not last)
        is_portable = not is_open_range and not re.search("[A-Za-z]", term)
        if self is _WEEKDAY and 7 in (int(end) for end in (first, last) if end and end.isdigit()):
            is_portable = False  # Source: robfig/cron, `spec.go`: the days of the week are 0 to 6
        try:
            values = self.values(term)
            if is_open_range:  # Source: robfig/cron, `getRange`: `5/15` means `5-59/15`. Debian's cron rejects it
                values = tuple(range(self.values(first)[0], self.last + 1, int(step)))
            elif last and self.values(f"{first}-{last}") == self.values(first):
                values = self.values(first)  # cronsim would read `5-5/15` as `5/15`
                is_portable = False
        except CronSimError as err:
            raise invalid from err
        return term if is_portable else ",".join(map(str, values))


_MINUTE = _Field("minute", 0, 59, "{} 0 1 1 *", "%M")
_HOUR = _Field("hour", 0, 23, "0 {} 1 1 *", "%H")
_DAY = _Field("day of the month", 1, 31, "0 0 {} 1 *", "%d")
_MONTH = _Field("month", 1, 12, "0 0 1 {} *", "%m")
_WEEKDAY = _Field("day of the week", 0, 6, "0 0 * 1 {}", "%w")
_FIELDS = (_MINUTE, _HOUR, _DAY, _MONTH, _WEEKDAY)
_VALUE = "[0-9]{1,2}|[A-Za-z]{3}"
#: One item of a list: `*`, `5`, `mon` or `1-5`, with an optional step.
_TERM = re.compile(rf"(?:\*|(?P<first>{_VALUE})(?:-(?P<last>{_VALUE}))?)(?:/(?P<step>[0-9]{{1,2}}))?")


@dataclass(frozen=True, slots=True)
class Expression:
    """The five fields of a crontab line. A field that matches all values is `*`."""

    minute: str
    hour: str
    day: str
    month: str
    weekday: str

    @classmethod
    def parse(cls, text: str) -> Expression:
        """Parse five fields. Raise InvalidExpression."""
        # Source: Kubernetes, "CronJob": `?` has the same meaning as `*`.
        typed = text.replace("?", "*").split()
        if len(typed) != len(_FIELDS):
            raise InvalidExpression(f"a cron expression has 5 fields, not {len(typed)}")
        expression = cls(*(field.normalize(each) for field, each in zip(_FIELDS, typed, strict=True)))
        if cls(*typed).matches_either_day and "*" in (expression.day, expression.weekday):
            expression = replace(expression, day="*", weekday="*")  # as in `0 3 1-31 * mon`
        try:
            next(expression.times_after(datetime(2000, 1, 1)))  # noqa: DTZ001  any date will do
        except (CronSimError, StopIteration) as err:
            raise InvalidExpression("it would never run, because none of these months has such a day") from err
        return expression

    def __str__(self) -> str:
        return f"{self.minute} {self.hour} {self.day} {self.month} {self.weekday}"

    @property
    def minutes(self) -> tuple[int, ...]:
        """The minutes that match."""
        return _MINUTE.values(self.minute)

    @property
    def hours(self) -> tuple[int, ...]:
        """The hours that match."""
        return _HOUR.values(self.hour)

    @property
    def days(self) -> tuple[int, ...]:
        """The days of the month that match."""
        return _DAY.values(self.day)

    @property
    def months(self) -> tuple[int, ...]:
        """The months that match."""
        return _MONTH.values(self.month)

    @property
    def weekdays(self) -> tuple[int, ...]:
        """The days of the week that match; 0 is Sunday."""
        return _WEEKDAY.values(self.weekday)

    @property
    def matches_either_day(self) -> bool:
        """Whether it is enough that the day of the month or the day of the week matches. Otherwise both must."""
        # Source: crontab(5) of Debian and cronie: both must match if one of the fields starts with `*`, even `*/2`.
        return not self.day.startswith("*") and not self.weekday.startswith("*")

    def with_either_day(self) -> Expression:
        """Return the expression with ranges instead of the stars in both day fields, so that either may match."""
        return replace(self, day=self.day.replace("*", "1-31"), weekday=self.weekday.replace("*", "0-6"))

    def times_after(self, start: datetime) -> Iterator[datetime]:
        """Yield the times at which Debian's cron runs it, in the zone of `start`."""
        return CronSim(str(self), start)

    def next_skipped_time(self, now: datetime) -> tuple[datetime, datetime] | None:
        """Return a fixed time within a year that daylight saving time skips, and what the clock shows instead.

        The zone is that of `now`; without one, the local zone. Times that repeat, as with `*/2`, are not fixed.
        """
        if self.minute.startswith("*") or self.hour.startswith("*"):
            return None
        start = now.replace(tzinfo=None)
        once_an_hour = replace(self, minute=str(self.minutes[0]))
        for wanted in takewhile(lambda time: time < start + timedelta(days=366), once_an_hour.times_after(start)):
            # A time that does not exist comes back changed from the round trip through a timestamp.
            shown = datetime.fromtimestamp(wanted.replace(tzinfo=now.tzinfo).timestamp(), now.tzinfo)
            if shown.time() != wanted.time():
                return wanted, shown
        return None
