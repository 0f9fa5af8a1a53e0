r"""The subset of kubectl's JSONPath without `range` and unions. Pure.

Source: client-go, `util/jsonpath`. Its dialect is not RFC 9535: names may contain `-` and `/`, and `\.` is a dot.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

#: Longer expressions are surely mistakes.
MAX_CHARACTERS = 1000

_Selector = Callable[[Any], Iterable[Any]]

_QUOTED = r"""(?:"[^"]*"|'[^']*')"""
#: A field name: escaped characters, and any others except whitespace and JSONPath's punctuation.
_NAME = r"(?:\\.|[^\s.,\[\]$@{}\\])+"
#: One step of a path. A dot before a bracket is optional.
_PART = re.compile(
    rf"""
    (?P<descent>\.(?=\.))                               # the first dot of ..name
    | \.?\[\?\((?P<filter>(?:{_QUOTED}|[^"'()])+)\)\]   # [?(@.type=="Ready")]
    | \.?\[(?P<index>-?\d+)\]                           # [0]
    | \.?\[(?P<slice>-?\d*:-?\d*)\]                     # [1:3]
    | (?P<all>\.\*|\.?\[\*\])                           # .* or [*]
    | \.?\['(?P<quoted>[^']+)'\]                        # ['name']
    | \.(?P<name>{_NAME})                               # .name
    """,
    re.VERBOSE,
)
#: A filter: `@.path`, optionally followed by an operator and an operand.
_COMPARISON = re.compile(r"\s*@(?P<left>[^!<>=]*?)\s*(?:(?P<operator>[!<>=]+)\s*(?P<right>.+?)\s*)?")
_OPERATORS: Mapping[str, Callable[[Any, Any], bool]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


@dataclass(frozen=True, slots=True)
class PathPart:
    """One step of an expression: a field, some items of a list, `*` or `..`."""

    select: _Selector
    # The other fields describe the step, so that `kube.openapi` can check a path against a schema.
    name: str = ""  # of a field
    needs_list: bool = False
    is_recursive: bool = False
    operands: tuple[JsonPath, ...] = ()  # what a filter reads of each item


@dataclass(frozen=True, slots=True)
class JsonPath:
    """A parsed expression."""

    text: str  # without braces, such as `.status.phase`
    parts: tuple[PathPart, ...]

    def find(self, document: Any) -> list[Any]:
        """Return the selected values. Missing keys select nothing."""
        values = [document]
        for part in self.parts:
            values = [selected for value in values for selected in part.select(value)]
        return values


def parse(text: str) -> JsonPath:
    """Parse an expression such as `{.status.phase}`. Braces and the first dot are optional. Raise ValueError."""
    # Source: kubectl, `RelaxedJSONPathExpression`.
    if len(text) > MAX_CHARACTERS:
        raise ValueError(f"a JSONPath may have at most {MAX_CHARACTERS} characters")
    inner = text[1:-1] if text.startswith("{") and text.endswith("}") else text
    path = "." + inner.strip().removeprefix("$").removeprefix(".")
    return _parse_path(path)


def _parse_path(text: str) -> JsonPath:
    parts: list[PathPart] = []
    position = 0
    while position < len(text):
        match = _PART.match(text, position)
        if match is None:
            raise ValueError(f"invalid JSONPath at `{text[position:]}`")
        if match["quoted"]:  # as in kubectl, `['a.b']` means `.a.b`
            parts.extend(_parse_path(f".{match['quoted']}").parts)
        else:
            parts.append(_parse_part(match))
        position = match.end()
    return JsonPath(text, tuple(parts))


def _parse_part(match: re.Match[str]) -> PathPart:
    if match["descent"]:
        return PathPart(_descendants, is_recursive=True)
    if match["filter"]:
        return _parse_filter(match["filter"])
    if match["index"]:
        index = int(match["index"])
        stop = None if index == -1 else index + 1  # [-1:0] would be empty
        return PathPart(partial(_items, slice(index, stop)), needs_list=True)
    if match["slice"]:
        start, end = (int(bound) if bound else None for bound in match["slice"].split(":"))
        return PathPart(partial(_items, slice(start, end)), needs_list=True)
    if match["all"]:
        return PathPart(_children)
    name = match["name"].replace("\\", "")
    return PathPart(partial(_field, name), name=name)


def _field(name: str, value: Any) -> list[Any]:
    return [value[name]] if isinstance(value, dict) and name in value else []


def _items(which: slice, value: Any) -> list[Any]:
    return value[which] if isinstance(value, list) else []


def _children(value: Any) -> list[Any]:
    if isinstance(value, dict):
        return list(value.values())
    return value if isinstance(value, list) else []


def _descendants(value: Any) -> Iterator[Any]:
    yield value
    for child in _children(value):
        yield from _descendants(child)


def _parse_filter(text: str) -> PathPart:
    match = _COMPARISON.fullmatch(text)
    if match is None or (match["operator"] and match["operator"] not in _OPERATORS):
        raise ValueError(f'invalid JSONPath filter `{text}`: write one such as `@.type=="Ready"`')
    left = _parse_path(match["left"])
    if not match["operator"]:  # `[?(@.field)]` selects the items that have the field
        return _filter(lambda item: bool(left.find(item)), operands=(left,))
    compare = _OPERATORS[match["operator"]]
    right = _parse_operand(match["right"])

    def matches(item: Any) -> bool:
        pairs = ((a, b) for a in left.find(item) for b in right.find(item))
        return any(_are_comparable(a, b) and compare(a, b) for a, b in pairs)

    return _filter(matches, operands=(left, right))


def _are_comparable(left: object, right: object) -> bool:
    return type(left) is type(right) and isinstance(left, str | int | float)


def _filter(matches: Callable[[Any], bool], *, operands: tuple[JsonPath, ...]) -> PathPart:
    whole_list = slice(None)
    return PathPart(lambda value: filter(matches, _items(whole_list, value)), needs_list=True, operands=operands)


def _parse_operand(text: str) -> JsonPath:
    """Parse the right side of a comparison. A literal becomes a path that always selects it."""
    if text.startswith("@"):
        return _parse_path(text[1:])
    value: object
    if re.fullmatch(_QUOTED, text):
        value = text[1:-1]
    elif text in ("true", "false"):
        value = text == "true"
    elif re.fullmatch(r"[-+]?\d+(\.\d+)?", text):
        value = float(text) if "." in text else int(text)
    else:
        raise ValueError(f'invalid value `{text}` in a JSONPath filter: put text in quotes, as in `"{text}"`')
    return JsonPath(text, (PathPart(lambda _: [value]),))
