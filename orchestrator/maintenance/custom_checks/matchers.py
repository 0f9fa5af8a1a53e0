"""Alertmanager's label matchers. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

#: What word processors and chats make of quotes.
TYPOGRAPHIC_QUOTES = "\u2018\u2019\u201a\u201c\u201d\u201e\u00ab\u00bb"
_QUOTES = f"'`{TYPOGRAPHIC_QUOTES}"
_LABEL_AND_OPERATOR = r"(?P<label>[A-Za-z_][\w.]*)\s*(?P<sign>=~|!~|!=|=)\s*+"
#: A label, an operator, and a value in double quotes or without quotes.
_MATCHER = re.compile(rf'{_LABEL_AND_OPERATOR}(?P<value>"(?:\\.|[^"\\])*"|[^"=,]*)')
_IN_OTHER_QUOTES = re.compile(rf'{_LABEL_AND_OPERATOR}[{_QUOTES}](?P<value>[^"{_QUOTES}]*)[{_QUOTES}]')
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
    label, operator, value = _split(text)
    negated = operator.startswith("!")
    if value.startswith('"'):
        value = re.sub(r'\\([\\"])', r"\1", value[1:-1])
    if "~" not in operator:
        return Matcher(label, re.compile(re.escape(value)), negated, (value,))
    try:
        pattern = re.compile(value)
    except (re.error, OverflowError, RecursionError) as err:
        raise ValueError(f"`{value}` is not a valid regular expression: {err}") from err
    is_list_of_values = re.fullmatch(r"[\w|-]*", value)  # such as `critical|warning`
    values = tuple(value.split("|")) if is_list_of_values else ()
    return Matcher(label, pattern, negated, values)


def with_double_quotes(text: str) -> str:
    """Replace PromQL's other quotes and typographic ones, which would become part of the value."""
    match = _IN_OTHER_QUOTES.fullmatch(text)
    return f'{match["label"]}{match["sign"]}"{match["value"]}"' if match else text


def check_matcher(text: str) -> None:
    """Raise ValueError if a user's matcher is invalid, or would not select what it seems to."""
    label, operator, value = _split(text)
    if not value.startswith('"') and _STRAY_SYNTAX.search(value):
        raise ValueError(f'`{text}` needs one value in double quotes, such as `{label}="a"` or `{label}=~"a|b"`')
    if "~" not in operator and re.search(r"[|*]|\.\+", value):
        raise ValueError(f"`{text}` compares the exact text: for a regular expression, use `{operator[0]}~`")
    if re.search(r"\w \| ?\w|\w\| \w", value):
        raise ValueError(f"in `{text}`, the spaces around `|` would be part of the values: remove them")
    if "~" in operator and re.search(r"\[:\^?[a-z]+:\]", value):
        raise ValueError("classes such as `[:digit:]` are not supported: use a range, such as `[0-9]`")
    parse_matcher(text)


def contradicted_label(matchers: Sequence[Matcher]) -> str:
    """Return a label for which no value meets all matchers; "" if none is found."""
    for matcher in matchers:
        label = matcher.label
        related = [each for each in matchers if each.label == label]
        if matcher.negated:
            required_patterns = [other.pattern.pattern for other in related if not other.negated]
            excludes_everything = matcher.pattern.pattern == ".*"
            if excludes_everything or matcher.pattern.pattern in required_patterns:
                return label
        elif matcher.values and not any(_all_hold(related, {label: value}) for value in matcher.values):
            return label
    return ""


def _all_hold(matchers: Sequence[Matcher], labels: Mapping[str, str]) -> bool:
    return all(matcher.holds(labels) for matcher in matchers)


def _split(text: str) -> tuple[str, str, str]:
    match = _MATCHER.fullmatch(text.strip())
    if match is None:
        raise ValueError(f'`{text}` must be one matcher, such as `severity="critical"`; list several as separate items')
    return match["label"], match["sign"], match["value"]
