"""Alertmanager's label matchers. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

#: What word processors and chats make of quotes.
TYPOGRAPHIC_QUOTES = "\u2018\u2019\u201a\u201c\u201d\u201e\u00ab\u00bb"
_OTHER_QUOTES = f"'`{TYPOGRAPHIC_QUOTES}"  # all but the double quote
_LABEL_AND_OPERATOR = r"(?P<label>[A-Za-z_][\w.]*)\s*(?P<operator>=~|!~|!=|=)\s*+"
_QUOTED_VALUE = r'"(?:\\.|[^"\\])*"'
_BARE_VALUE = r'[^"=,]*'
#: `severity="critical"` or `severity=critical`
_MATCHER = re.compile(rf"{_LABEL_AND_OPERATOR}(?P<value>{_QUOTED_VALUE}|{_BARE_VALUE})")
#: `severity='critical'`
_IN_OTHER_QUOTES = re.compile(
    rf'{_LABEL_AND_OPERATOR}[{_OTHER_QUOTES}](?P<value>[^"{_OTHER_QUOTES}]*)[{_OTHER_QUOTES}]'
)
#: Bare values that contain what was meant as syntax: `~critical`, `'critical`, `critical or warning`
_STRAY_SYNTAX = re.compile(rf"^[~{_OTHER_QUOTES}]|[{_OTHER_QUOTES}]$|\s(?:or|and)\s", re.IGNORECASE)
_REGEX_SYNTAX = re.compile(r"[|*]|\.\+")  # `a|b`, `a*` or `a.+`
_SPACE_AROUND_PIPE = re.compile(r"\w \| ?\w|\w\| \w")  # `a | b`
_POSIX_CLASS = re.compile(r"\[:\^?[a-z]+:\]")  # `[:digit:]`
_ESCAPED_CHARACTER = re.compile(r'\\([\\"])')  # `\"` or `\\`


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
        value = _ESCAPED_CHARACTER.sub(r"\1", value[1:-1])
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
    return f'{match["label"]}{match["operator"]}"{match["value"]}"' if match else text


def check_matcher(text: str) -> None:
    """Raise ValueError if a user's matcher is invalid, or would not select what it seems to."""
    label, operator, value = _split(text)
    if not value.startswith('"') and _STRAY_SYNTAX.search(value):
        raise ValueError(f'`{text}` needs one value in double quotes, such as `{label}="a"` or `{label}=~"a|b"`')
    if "~" not in operator and _REGEX_SYNTAX.search(value):
        raise ValueError(f"`{text}` compares the exact text: for a regular expression, use `{operator[0]}~`")
    if _SPACE_AROUND_PIPE.search(value):
        raise ValueError(f"in `{text}`, the spaces around `|` would be part of the values: remove them")
    if "~" in operator and _POSIX_CLASS.search(value):
        raise ValueError("classes such as `[:digit:]` are not supported: use a range, such as `[0-9]`")
    parse_matcher(text)  # raises for an invalid regular expression


def contradicted_label(matchers: Sequence[Matcher]) -> str:
    """Return a label for which no value meets all matchers; "" if none is found."""
    for matcher in matchers:
        same_label = [each for each in matchers if each.label == matcher.label]
        is_impossible = _excludes_all_values if matcher.negated else _allows_only_rejected_values
        if is_impossible(matcher, same_label):
            return matcher.label
    return ""


def _excludes_all_values(matcher: Matcher, same_label: Sequence[Matcher]) -> bool:
    """Return whether a negated matcher leaves no value: `a!~".*"`, or `a!="x"` next to `a="x"`."""
    excluded = matcher.pattern.pattern
    required = [other.pattern.pattern for other in same_label if not other.negated]
    return excluded == ".*" or excluded in required


def _allows_only_rejected_values(matcher: Matcher, same_label: Sequence[Matcher]) -> bool:
    """Return whether other matchers reject each value that this one allows: `a=~"x|y"` next to `a="z"`."""
    values_are_known = bool(matcher.values)
    some_value_passes = any(_all_hold(same_label, {matcher.label: value}) for value in matcher.values)
    return values_are_known and not some_value_passes


def _all_hold(matchers: Sequence[Matcher], labels: Mapping[str, str]) -> bool:
    return all(matcher.holds(labels) for matcher in matchers)


def _split(text: str) -> tuple[str, str, str]:
    match = _MATCHER.fullmatch(text.strip())
    if match is None:
        raise ValueError(f'`{text}` must be one matcher, such as `severity="critical"`; list several as separate items')
    return match["label"], match["operator"], match["value"]
