"""Alertmanager's label matchers. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

#: What word processors and chats make of quotes.
TYPOGRAPHIC_QUOTES = "\u2018\u2019\u201a\u201c\u201d\u201e\u00ab\u00bb"
_QUOTES = f"'`{TYPOGRAPHIC_QUOTES}"
_START = r"(?P<label>[A-Za-z_][\w.]*)\s*(?P<sign>=~|!~|!=|=)\s*+"
_MATCHER = re.compile(rf'{_START}(?P<value>"(?:\\.|[^"\\])*"|[^"=,]*)')
_IN_OTHER_QUOTES = re.compile(rf'{_START}[{_QUOTES}](?P<value>[^"{_QUOTES}]*)[{_QUOTES}]')
#: In a value without quotes, these are meant as syntax.
_STRAY_SYNTAX = re.compile(rf"^[~{_QUOTES}]|[{_QUOTES}]$|\s(?:or|and)\s", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Matcher:
    """A label matcher. As in Alertmanager, a missing label is empty, and a pattern must match the whole value."""

    label: str
    pattern: re.Pattern[str]
    negated: bool
    values: tuple[str, ...]  # all that the pattern matches; () if they cannot be listed

    def holds(self, labels: Mapping[str, str]) -> bool:
        """Return whether an alert with these labels is selected."""
        return bool(self.pattern.fullmatch(labels.get(self.label, ""))) != self.negated


def parse_matcher(text: str) -> Matcher:
    """Parse a matcher as plans store it, such as `severity=~"critical|warning"`. Raise ValueError."""
    label, sign, value = _split(text)
    negated = sign.startswith("!")
    if value.startswith('"'):
        value = re.sub(r'\\([\\"])', r"\1", value[1:-1])
    if "~" not in sign:
        return Matcher(label, re.compile(re.escape(value)), negated, (value,))
    try:
        pattern = re.compile(value)
    except (re.error, OverflowError, RecursionError) as err:
        raise ValueError(f"`{value}` is not a valid regular expression: {err}") from err
    return Matcher(label, pattern, negated, tuple(value.split("|")) if re.fullmatch(r"[\w|-]*", value) else ())


def with_double_quotes(text: str) -> str:
    """Replace PromQL's other quotes and typographic ones, which would become part of the value."""
    found = _IN_OTHER_QUOTES.fullmatch(text)
    return f'{found["label"]}{found["sign"]}"{found["value"]}"' if found else text


def check_matcher(text: str) -> None:
    """Raise ValueError if a user's matcher is invalid, or would not select what it seems to."""
    label, sign, value = _split(text)
    if not value.startswith('"') and _STRAY_SYNTAX.search(value):
        raise ValueError(f'`{text}` needs one value in double quotes, such as `{label}="a"` or `{label}=~"a|b"`')
    if "~" not in sign and re.search(r"[|*]|\.\+", value):
        raise ValueError(f"`{text}` compares the exact text: for a regular expression, use `{sign[0]}~`")
    if re.search(r"\w \| ?\w|\w\| \w", value):
        raise ValueError(f"in `{text}`, the spaces around `|` would be part of the values: remove them")
    if "~" in sign and re.search(r"\[:\^?[a-z]+:\]", value):
        raise ValueError("classes such as `[:digit:]` are not supported: use a range, such as `[0-9]`")
    parse_matcher(text)


def contradicted_label(matchers: Sequence[Matcher]) -> str:
    """Return a label for which no value meets all matchers; "" if none is found."""
    for matcher in matchers:
        label = matcher.label
        related = [each for each in matchers if each.label == label]
        if matcher.negated:
            if matcher.pattern.pattern in (".*", *(each.pattern.pattern for each in related if not each.negated)):
                return label
        elif matcher.values and not any(all(each.holds({label: v}) for each in related) for v in matcher.values):
            return label
    return ""


def _split(text: str) -> tuple[str, str, str]:
    found = _MATCHER.fullmatch(text.strip())
    if found is None:
        raise ValueError(f'`{text}` must be one matcher, such as `severity="critical"`; list several as separate items')
    return found["label"], found["sign"], found["value"]
