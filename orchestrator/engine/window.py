"""Maintenance windows: hours in which work on a node may start and must finish, such as `sat,sun 22:00-04:00 UTC`."""

from __future__ import annotations

import difflib
import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta, tzinfo
from itertools import product
from zoneinfo import ZoneInfo, available_timezones

from orchestrator.errors import BadUsage
from orchestrator.text import elapsed

DAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_ALL = frozenset(range(7))
_GROUPS = {
    "daily": _ALL, "everyday": _ALL, "weekdays": frozenset(range(5)), "weekday": frozenset(range(5)),
    "workdays": frozenset(range(5)), "weekend": frozenset((5, 6)), "weekends": frozenset((5, 6)),
}  # fmt: skip
_HOUR = r"(\d{1,2})(?:[:.h](\d{2})?)?\s*([ap]m)?"
_HOURS = re.compile(rf"(?<![\w:]){_HOUR}\s*(?:-|to|until)\s*{_HOUR}(?![\w:])")
#: Dashes and spaces that editors and web pages put in place of the plain ones.
_PLAIN = {**dict.fromkeys(range(0x2010, 0x2016), "-"), 0x2212: "-", 0xA0: " ", 0x202F: " "}
#: An hour that could be on the 12-hour clock. One with a leading zero is not.
_TWELVE_HOUR = re.compile(r"[1-9]|1[0-2]")
_OFFSET = re.compile(r"(?:utc|gmt)?\s*([-+])\s*(\d{1,2})(?::?00)?")
_REGIONS = ("africa", "america", "antarctica", "asia", "atlantic", "australia", "europe", "indian", "pacific")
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
        return next((end for start, end in self._around(now) if start <= now < end), None)

    def opens_at(self, now: float) -> float:
        """Return when it opens next, in seconds since the epoch."""
        return next(start for start, _ in self._around(now) if start > now)

    def refusal(self, node: str, now: float, needed_s: float) -> str:
        """Return why work on a node may not start now, or ""."""
        end = self.closes_at(now)
        if end is not None and now + needed_s <= end:
            return ""
        opens = self.moment(self.opens_at(now))
        why = "is closed" if end is None else f"closes in {elapsed(end - now)}, but {node} needs {elapsed(needed_s)}"
        return f"the maintenance window {self} {why}; it opens again on {opens:%a %Y-%m-%d %H:%M %Z}"

    def moment(self, at: float) -> datetime:
        """Return a time in seconds since the epoch in the window's time zone."""
        return datetime.fromtimestamp(at, self.zone) if self.zone else datetime.fromtimestamp(at).astimezone()

    def next_skipped(self, now: float) -> datetime | None:
        """Return the next opening within a year that daylight saving time skips, as the local time it becomes."""
        today = self.moment(now).date()
        days = (today + timedelta(days=n) for n in range(366))
        openings = (self.moment(self._at(day, self.opens)) for day in days if day.weekday() in self.days)
        return next((opening for opening in openings if opening.time() != self.opens), None)

    def _around(self, now: float) -> Iterator[tuple[float, float]]:
        """Yield the windows from yesterday's on, for over two weeks, each with its beginning and end."""
        # Source: Python's documentation, `datetime.timestamp`: a time that daylight saving time skips is read with the
        # old offset. For a time that occurs twice, the first occurrence is used.
        today = self.moment(now).date()
        for day in (today + timedelta(days=n) for n in range(-1, 16)):
            if day.weekday() in self.days:
                last = day if self.opens < self.closes else day + timedelta(days=1)
                start, end = self._at(day, self.opens), self._at(last, self.closes)
                if start < end:  # otherwise, daylight saving time skips it
                    yield start, end

    def _at(self, day: date, hour: time) -> float:
        return datetime.combine(day, hour, self.zone).timestamp()

    def __str__(self) -> str:
        days = "daily" if self.days == _ALL else ",".join(DAYS[day] for day in sorted(self.days))
        closes = f"{self.closes:%H:%M}" if self.closes != time(0) else "24:00"
        return f"{days} {self.opens:%H:%M}-{closes} {self.zone or 'local'}"


def parse(text: str) -> Window:
    """Parse a window. Without days it opens daily; without a time zone, the local one is used."""
    plain = _plain(text)
    hours = _HOURS.search(plain.lower())
    if not hours:
        raise _invalid(text, "the hours are missing, such as 22:00-04:00")
    opens, closes = _times(text, hours)
    if opens == closes and hours[4] != "24":
        raise _invalid(text, "it opens and closes at the same time")
    days = _days(text, plain[: hours.start()])
    return Window(days, opens, closes, _zone(text, plain[hours.end() :].strip(" ()")))


def check(text: str) -> None:
    """Reject a new window that is invalid or ambiguous. `parse` accepts more, so that stored runs can be resumed."""
    window, hours = parse(text), _HOURS.search(_plain(text).lower())
    if not hours or hours[3] or hours[6] or window.opens < window.closes:
        return
    is_24_hour = len(hours[4]) == 2 and (hours[2] or hours[5])
    if _TWELVE_HOUR.fullmatch(hours[1]) and _TWELVE_HOUR.fullmatch(hours[4]) and not is_24_hour:
        raise _invalid(text, f"`{hours[0].strip()}` is ambiguous: add am and pm, or write both times as HH:MM")


def _plain(text: str) -> str:
    return " ".join(text.translate(_PLAIN).split())


def _times(text: str, hours: re.Match[str]) -> tuple[time, time]:
    """Return when a window opens and closes.

    If only one time has am or pm, as in `9-11pm`, the shorter reading counts. It lies within the longer one.
    """

    def readings(hour: str, minute: str | None, half: str | None) -> list[time]:
        lacks_half = not half and (hours[3] or hours[6]) and _TWELVE_HOUR.fullmatch(hour)
        return [_time(text, hour, minute, each) for each in (("am", "pm") if lacks_half else (half,))]

    return min(product(readings(*hours.groups()[:3]), readings(*hours.groups()[3:])), key=_length)


def _length(times: tuple[time, time]) -> timedelta:
    opens, closes = (datetime.combine(date.min, each) for each in times)
    return closes - opens if opens < closes else closes - opens + timedelta(days=1)


def _time(text: str, hour: str, minute: str | None, half: str | None) -> time:
    value = int(hour)
    if half:
        if not 1 <= value <= 12:
            raise _invalid(text, f"{hour}{half} is not a valid time")
        value = value % 12 + (12 if half == "pm" else 0)
    if value > 24 or int(minute or 0) > 59 or (value == 24 and int(minute or 0)):
        raise _invalid(text, f"{hour}:{minute or '00'} is not a valid time")
    return time(value % 24, int(minute or 0))


def _days(text: str, words: str) -> frozenset[int]:
    days: set[int] = set()
    spans = re.sub(r"\s*-\s*|\s+to\s+", "-", words.lower())
    for part in re.split(r"[,;/&+\s]+|\band\b", spans.strip(" ,;:")):
        if part in _GROUPS:
            days |= _GROUPS[part]
        elif part:
            first, dash, last = part.partition("-")
            begin = _day(text, first)
            end = _day(text, last) if dash else begin
            days |= {(begin + n) % 7 for n in range((end - begin) % 7 + 1)}
    return frozenset(days) or _ALL


def _day(text: str, name: str) -> int:
    full = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
    known = next((n for n, day in enumerate(full) if len(name) > 1 and day.startswith(name.rstrip(".s") or name)), None)
    if known is None:
        raise _invalid(text, f"`{name}` is not a day: use {', '.join(DAYS)}")
    return known


def _zone(text: str, name: str) -> tzinfo | None:
    if not name or name.lower() == "local":
        return _local_zone()
    if name.lower() in ("utc", "z", "gmt"):
        return ZoneInfo("UTC")
    zones = {zone.lower(): zone for zone in available_timezones()}
    wanted = name.lower().replace(" ", "_")
    if wanted not in zones:
        raise _invalid(text, f"`{name}` is not a time zone: {_zone_hint(name.lower(), zones)}")
    return ZoneInfo(zones[wanted])


def _zone_hint(name: str, zones: Mapping[str, str]) -> str:
    """Suggest a zone. Abbreviations and offsets that look alike are hours apart, so only cities are compared."""
    general = "use a region and a city, such as Europe/Berlin or America/New_York"
    if offset := _OFFSET.fullmatch(name):
        # Source: tzdata, `etcetera`: as in POSIX, the zones east of Greenwich have a minus sign.
        fixed = zones.get(f"etc/gmt{-int(offset[1] + offset[2]):+}")
        return f"{general}; without daylight saving time, use {fixed} (its sign is reversed)" if fixed else general
    region, _, city = name.replace(" ", "_").rpartition("/")
    if not region and re.fullmatch(r"[a-z]{1,4}[tz]", city):
        return general
    regions = region if region in _REGIONS else _REGIONS
    cities = {zone.rpartition("/")[2]: known for zone, known in sorted(zones.items()) if zone.startswith(regions)}
    close = difflib.get_close_matches(city, cities, n=1, cutoff=0.8)
    return f"did you mean {cities[close[0]]}?" if close else general


def _local_zone() -> tzinfo | None:
    """Return the zone that the variable `TZ` names. The C library knows its other forms, and the machine's own zone."""
    # Source: POSIX, "Other Environment Variables". In a slim container, only the tzdata package has the zones.
    try:
        return ZoneInfo(os.environ["TZ"].removeprefix(":"))
    except (KeyError, ValueError, OSError):
        return None


def _invalid(text: str, why: str) -> BadUsage:
    return BadUsage(f'invalid window "{text}": {why}', remedy=f'for example "{EXAMPLE}"')
