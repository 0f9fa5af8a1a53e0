"""Maintenance windows: hours in which work on a node may start and must finish, such as `sat,sun 22:00-04:00 UTC`."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta, tzinfo
from itertools import product
from zoneinfo import ZoneInfo, available_timezones

from orchestrator.errors import BadUsage
from orchestrator.messages.spelling import closest
from orchestrator.messages.text import elapsed

DAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_ALL_DAYS = frozenset(range(7))
_DAY_GROUPS = {
    "daily": _ALL_DAYS,
    "everyday": _ALL_DAYS,
    "weekdays": frozenset(range(5)),
    "weekday": frozenset(range(5)),
    "workdays": frozenset(range(5)),
    "weekend": frozenset((5, 6)),
    "weekends": frozenset((5, 6)),
}


def _time_pattern(prefix: str) -> str:
    """Return a pattern for a time such as `22:00`, `22h30` or `9 pm`. Its group names start with `prefix`."""
    return rf"(?P<{prefix}_hour>\d\d?)(?:[:.h](?P<{prefix}_minute>\d\d)?)?\s*(?P<{prefix}_am_pm>[ap]m)?"


#: A time range, such as `22:00-04:00` or `9 to 11pm`.
_HOURS = re.compile(rf"(?<![\w:]){_time_pattern('start')}\s*(?:-|to|until)\s*{_time_pattern('end')}(?![\w:])")
#: Dashes and spaces that editors and web pages put in place of the plain ones.
_PLAIN = {**dict.fromkeys(range(0x2010, 0x2016), "-"), 0x2212: "-", 0xA0: " ", 0x202F: " "}
#: An hour that could be on the 12-hour clock. One with a leading zero is not.
_TWELVE_HOUR = re.compile(r"[1-9]|1[0-2]")
#: A UTC offset in whole hours, such as `utc+2` or `-05:00`. The groups are the sign and the hours.
_OFFSET = re.compile(r"(?:utc|gmt)?\s*([-+])\s*(\d{1,2})(?::?00)?")
_REGIONS = ("africa", "america", "antarctica", "asia", "atlantic", "australia", "europe", "indian", "pacific")
#: Over two weeks, because daylight saving time may skip a weekly window's next opening.
_LOOKAHEAD_DAYS = 15
EXAMPLE = "sat,sun 22:00-04:00 Europe/Berlin"


@dataclass(frozen=True, slots=True)
class Window:
    """Hours that recur each week."""

    days: frozenset[int]  # on which it opens; 0 is Monday
    opens: time  # in `zone`, like `closes`; a window that closes earlier than it opens ends on the next day
    closes: time
    zone: tzinfo | None  # None for the local time of this process, as the C library knows it

    def closes_at(self, now: float) -> float | None:
        """Return when the window that is open now closes, in seconds since the epoch; None if it is closed."""
        open_until = now
        for start, end in self._occurrences(now):
            if start <= open_until < end:  # matches repeatedly if whole days adjoin, as in `sat,sun 00:00-24:00`
                open_until = end
        return open_until if open_until > now else None

    def opens_at(self, now: float) -> float:
        """Return when it opens next, in seconds since the epoch."""
        return next(start for start, _ in self._occurrences(now) if start > now)

    def refusal(self, node: str, now: float, needed_s: float) -> str:
        """Return why work on a node may not start now, or ""."""
        end = self.closes_at(now)
        if end is not None and now + needed_s <= end:
            return ""
        opens = self.to_datetime(self.opens_at(now))
        why = "is closed" if end is None else f"closes in {elapsed(end - now)}, but {node} needs {elapsed(needed_s)}"
        return f"the maintenance window {self} {why}; it opens again on {opens:%a %Y-%m-%d %H:%M %Z}"

    def to_datetime(self, at: float) -> datetime:
        """Return a time in seconds since the epoch in the window's time zone."""
        return datetime.fromtimestamp(at, self.zone) if self.zone else datetime.fromtimestamp(at).astimezone()

    def _occurrences(self, now: float) -> Iterator[tuple[float, float]]:
        """Yield the windows from yesterday's on, for over two weeks, each with its beginning and end."""
        # Source: Python's documentation, `datetime.timestamp`: a time that daylight saving time skips is read with the
        # old offset. For a time that occurs twice, the first occurrence is used.
        today = self.to_datetime(now).date()
        for day in (today + timedelta(days=n) for n in range(-1, _LOOKAHEAD_DAYS + 1)):
            if day.weekday() in self.days:
                closing_day = day if self.opens < self.closes else day + timedelta(days=1)
                start = self._timestamp(day, self.opens)
                end = self._timestamp(closing_day, self.closes)
                if start < end:  # otherwise, daylight saving time skips it
                    yield start, end

    def _timestamp(self, day: date, hour: time) -> float:
        return datetime.combine(day, hour, self.zone).timestamp()

    def __str__(self) -> str:
        days = "daily" if self.days == _ALL_DAYS else ",".join(DAYS[day] for day in sorted(self.days))
        closes = f"{self.closes:%H:%M}" if self.closes != time(0) else "24:00"
        return f"{days} {self.opens:%H:%M}-{closes} {self.zone or 'local'}"


def parse(text: str, *, strict: bool = False) -> Window:
    """Parse a window. Without days it opens daily; without a time zone, the local one is used.

    With `strict`, reject an abbreviation that fits several days.
    """
    plain = _plain(text)
    hours = _HOURS.search(plain.lower())
    if not hours:
        raise _invalid(text, "the hours are missing, such as 22:00-04:00")
    opens, closes = _times(text, hours)
    if opens == closes and hours["end_hour"] != "24":  # 00:00-24:00 is the whole day
        raise _invalid(text, "it opens and closes at the same time")
    days = _parse_days(text, plain[: hours.start()], strict=strict)
    if hours["start_hour"] == "24":  # `sat 24:00` is `sun 00:00`
        days = frozenset((day + 1) % 7 for day in days)
    return Window(days, opens, closes, _parse_zone(text, plain[hours.end() :].strip(" ()")))


def check(text: str) -> None:
    """Reject a new window that is invalid or ambiguous. `parse` accepts more, so that stored runs can be resumed."""
    window = parse(text, strict=True)
    hours = _HOURS.search(_plain(text).lower())
    if not hours or _has_am_pm(hours) or window.opens < window.closes:
        return
    # The window passes midnight, but `9-5` may have been meant as 9am to 5pm.
    if _could_be_12_hour_clock(hours):
        raise _invalid(text, f"`{hours[0].strip()}` is ambiguous: add am and pm, or write both times as HH:MM")


def _could_be_12_hour_clock(hours: re.Match[str]) -> bool:
    """Return True for `9-5`, `11-10` and `9:00-5:00`, and False for `22-4`, `09:00-05:00` and `11:00-10:00`."""
    if not _TWELVE_HOUR.fullmatch(hours["start_hour"]) or not _TWELVE_HOUR.fullmatch(hours["end_hour"]):
        return False
    # The hours 10 to 12 cannot have a leading zero, so only the minutes show that 11:00-10:00 is HH:MM.
    has_minutes = bool(hours["start_minute"] or hours["end_minute"])
    is_written_as_hh_mm = len(hours["end_hour"]) == 2 and has_minutes
    return not is_written_as_hh_mm


def _has_am_pm(hours: re.Match[str]) -> bool:
    return bool(hours["start_am_pm"] or hours["end_am_pm"])


def _plain(text: str) -> str:
    return " ".join(text.translate(_PLAIN).split())


def _times(text: str, hours: re.Match[str]) -> tuple[time, time]:
    """Return when a window opens and closes.

    If only one time has am or pm, choose the shorter window, which is safe either way: `9-11pm` opens at 9pm.
    """

    def readings(hour: str, minute: str | None, am_pm: str | None) -> list[time]:
        if not am_pm and _has_am_pm(hours) and _TWELVE_HOUR.fullmatch(hour):
            return [_parse_time(text, hour, minute, "am"), _parse_time(text, hour, minute, "pm")]
        return [_parse_time(text, hour, minute, am_pm)]

    starts = readings(hours["start_hour"], hours["start_minute"], hours["start_am_pm"])
    ends = readings(hours["end_hour"], hours["end_minute"], hours["end_am_pm"])
    return min(product(starts, ends), key=_length)


def _length(times: tuple[time, time]) -> timedelta:
    opens, closes = (datetime.combine(date.min, each) for each in times)
    return closes - opens if opens < closes else closes - opens + timedelta(days=1)


def _parse_time(text: str, hour: str, minute: str | None, am_pm: str | None) -> time:
    value = int(hour)
    if am_pm:
        if not 1 <= value <= 12:
            raise _invalid(text, f"{hour}{am_pm} is not a valid time")
        value = value % 12 + (12 if am_pm == "pm" else 0)
    minutes = int(minute or 0)
    if value > 24 or minutes > 59 or (value == 24 and minutes > 0):
        raise _invalid(text, f"{hour}:{minute or '00'} is not a valid time")
    return time(value % 24, minutes)


def _parse_days(text: str, day_list: str, *, strict: bool) -> frozenset[int]:
    """Parse days and ranges, such as `mon, wed and fri to sun`. `text` is the whole window, for errors."""
    days: set[int] = set()
    spans = re.sub(r"\s*-\s*|\s+to\s+", "-", day_list.lower())
    for part in re.split(r"[,;/&+\s]+|\band\b", spans.strip(" ,;:")):
        if part in _DAY_GROUPS:
            days |= _DAY_GROUPS[part]
        elif part:
            first, dash, last = part.partition("-")
            begin = _parse_day(text, first, strict=strict)
            end = _parse_day(text, last, strict=strict) if dash else begin
            day_count = (end - begin) % 7 + 1  # a range may wrap around, as in `fri-mon`
            days |= {(begin + n) % 7 for n in range(day_count)}
    return frozenset(days) or _ALL_DAYS


def _parse_day(text: str, name: str, *, strict: bool) -> int:
    full = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
    prefix = name.rstrip(".s") or name  # accepts `sat.` and `saturdays`
    is_too_short = len(name) < 2
    matches = [] if is_too_short else [day for day in full if day.startswith(prefix)]
    if strict and len(matches) > 1:
        raise _invalid(text, f"`{name}` is ambiguous: use {' or '.join(matches)}")
    if matches:
        return full.index(matches[0])
    raise _invalid(text, f"`{name}` is not a day: use {', '.join(DAYS)}")


def _parse_zone(text: str, name: str) -> tzinfo | None:
    if not name or name.lower() == "local":
        return local_zone()
    if name.lower() in ("utc", "z", "gmt"):
        return ZoneInfo("UTC")
    zones_by_lowercase_name = {zone.lower(): zone for zone in available_timezones()}
    wanted = name.lower().replace(" ", "_")
    if wanted not in zones_by_lowercase_name:
        raise _invalid(text, f"`{name}` is not a time zone: {_zone_hint(name.lower(), zones_by_lowercase_name)}")
    return ZoneInfo(zones_by_lowercase_name[wanted])


def _zone_hint(name: str, zones_by_lowercase_name: Mapping[str, str]) -> str:
    """Suggest a zone. Abbreviations and offsets that look alike are hours apart, so only cities are compared."""
    general_hint = "use a region and a city, such as Europe/Berlin or America/New_York"
    if offset := _OFFSET.fullmatch(name):
        fixed = zones_by_lowercase_name.get(_fixed_offset_zone(offset))
        if fixed:
            return f"{general_hint}; without daylight saving time, use {fixed} (its sign is reversed)"
        return general_hint
    region, _, city = name.replace(" ", "_").rpartition("/")
    if not region and re.fullmatch(r"[a-z]{1,4}[tz]", city):  # an abbreviation, such as CEST or MESZ
        return general_hint
    similar = _zone_with_similar_city(region, city, zones_by_lowercase_name)
    return f"did you mean {similar}?" if similar else general_hint


def _zone_with_similar_city(region: str, city: str, zones_by_lowercase_name: Mapping[str, str]) -> str | None:
    regions: tuple[str, ...] = (region,) if region in _REGIONS else _REGIONS
    zone_by_city = {
        lowercase.rpartition("/")[2]: zone
        for lowercase, zone in sorted(zones_by_lowercase_name.items())
        if lowercase.startswith(regions)
    }
    match = closest(city, zone_by_city, min_similarity=0.8)
    return zone_by_city[match] if match else None


def _fixed_offset_zone(offset: re.Match[str]) -> str:
    """Return `etc/gmt-2` for `utc+2`."""
    # Source: tzdata, `etcetera`: as in POSIX, the zones east of Greenwich have a minus sign.
    sign, hours = offset.groups()
    hours_east = int(sign + hours)
    return f"etc/gmt{-hours_east:+}"


def local_zone() -> tzinfo | None:
    """Return the zone that the variable `TZ` names. The C library knows its other forms, and the machine's own zone."""
    # Source: POSIX, "Other Environment Variables". In a slim container, only the tzdata package has the zones.
    try:
        return ZoneInfo(os.environ["TZ"].removeprefix(":"))
    except KeyError, ValueError, OSError:
        return None


def _invalid(text: str, why: str) -> BadUsage:
    return BadUsage(f'invalid window "{text}": {why}', remedy=f'for example "{EXAMPLE}"')
