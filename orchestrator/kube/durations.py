"""The one syntax for durations: Go's, which kubectl and kubeadm use, plus days, weeks and years. Pure."""

from __future__ import annotations

import re

from orchestrator.errors import BadUsage

_HOUR_S, _DAY_S = 3600.0, 86400.0
_UNIT_S = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": _HOUR_S, "d": _DAY_S, "w": 7 * _DAY_S, "y": 365 * _DAY_S}
#: `M` is not a unit, because it could mean months.
_PART = re.compile(r"([0-9]{1,12}(?:\.[0-9]{1,9})?) ?(ms|m|[shdwySHDWY])")
_DURATION = re.compile(f"(?:{_PART.pattern})+")
_MINUTES_AFTER_YEARS = re.compile(r"[yY][0-9.]+ ?m(?!s)")


def parse_duration(text: str) -> float | None:
    """Return the seconds of a duration such as `90s`, `1h30m`, `30d` or `0`; None if the text is not a duration."""
    # Source: Go `time.ParseDuration`: any number but 0 needs a unit.
    if text == "0":
        return 0.0
    if not _DURATION.fullmatch(text):
        return None
    return sum(float(number) * _UNIT_S[unit.lower()] for number, unit in _PART.findall(text))


def duration(text: str, flag: str) -> float:
    """Return the seconds of a flag's value. Raise BadUsage if it is not a duration."""
    seconds = parse_duration(text)
    if seconds is None:
        raise BadUsage(
            f'invalid {flag} "{text}": not a duration',
            remedy="use a number with s, m, h, d, w or y, such as 90s, 1h30m or 30d",
        )
    return seconds


def long_duration(text: str, flag: str) -> float:
    """Return the seconds of a duration that is usually days or months long.

    `6m` and `1y6m` are refused: as a retention limit or an expiry check, they would do harm if months were meant.
    """
    seconds = duration(text, flag)
    if _MINUTES_AFTER_YEARS.search(text):
        raise BadUsage(
            f'invalid {flag} "{text}": m could mean minutes or months',
            remedy="write months as days, such as 1y180d",
        )
    if text.endswith("m") and 0 < seconds < _HOUR_S:
        days_if_months = seconds * 30 / 60  # 30 days for every minute
        raise BadUsage(
            f'invalid {flag} "{text}": m could mean minutes or months',
            remedy=f"use {seconds:.0f}s for minutes, or {days_if_months:.0f}d for months",
        )
    return seconds
