r"""kubectl's JSONPath, as far as it can select a single value. Pure.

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
MOST_CHARACTERS = 1000

_Selector = Callable[[Any], Iterable[Any]]

_QUOTED = r"""(?:"[^"]*"|'[^']*')"""
_NAME = r"(?:\\.|[^\s.,\[\]$@{}\\])+"
_PART = re.compile(
    rf"""
    (?P<descent>\.(?=\.))
    | \.?\[\?\((?P<filter>(?:{_QUOTED}|[^"'()])+)\)\]
    | \.?\[(?P<index>-?\d+)\]
    | \.?\[(?P<slice>-?\d*:-?\d*)\]
    | (?P<all>\.\*|\.?\[\*\])
    | \.?\['(?P<quoted>[^']+)'\]
    | \.(?P<name>{_NAME})
    """,
    re.VERBOSE,
)
_COMPARISON = re.compile(r"\s*@(?P<left>[^!<>=]*?)\s*(?:(?P<sign>[!<>=]+)\s*(?P<right>.+?)\s*)?")
_SIGNS: Mapping[str, Callable[[Any, Any], bool]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


@dataclass(frozen=True, slots=True)
class JsonPath:
    """A parsed expression."""

    text: str  # without braces, such as `.status.phase`
    selectors: tuple[_Selector, ...]

    def find(self, document: Any) -> list[Any]:
        """Return the selected values. Missing keys select nothing."""
        values = [document]
        for selector in self.selectors:
            values = [found for value in values for found in selector(value)]
        return values


def parse(text: str) -> JsonPath:
    """Parse an expression such as `{.status.phase}`. Braces and the first dot are optional. Raise ValueError."""
    # Source: kubectl, `RelaxedJSONPathExpression`.
    if len(text) > MOST_CHARACTERS:
        raise ValueError(f"a JSONPath may have at most {MOST_CHARACTERS} characters")
    inner = text[1:-1] if text.startswith("{") and text.endswith("}") else text
    path = "." + inner.strip().removeprefix("$").removeprefix(".")
    return JsonPath(path, _selectors(path))


def _selectors(path: str) -> tuple[_Selector, ...]:
    selectors: list[_Selector] = []
    at = 0
    while at < len(path):
        part = _PART.match(path, at)
        if part is None:
            raise ValueError(f"invalid JSONPath at `{path[at:]}`")
        selectors += _selectors_of(part)
        at = part.end()
    return tuple(selectors)


def _selectors_of(part: re.Match[str]) -> tuple[_Selector, ...]:
    if part["quoted"]:  # as in kubectl, its dots separate names
        return _selectors(f".{part['quoted']}")
    selector: _Selector
    if part["descent"]:
        selector = _descendants
    elif part["filter"]:
        selector = _parse_filter(part["filter"])
    elif part["index"]:
        index = int(part["index"])
        selector = partial(_items, slice(index, index + 1 or None))
    elif part["slice"]:
        start, end = (int(bound) if bound else None for bound in part["slice"].split(":"))
        selector = partial(_items, slice(start, end))
    elif part["all"]:
        selector = _children
    else:
        selector = partial(_field, part["name"].replace("\\", ""))
    return (selector,)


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


def _parse_filter(text: str) -> _Selector:
    found = _COMPARISON.fullmatch(text)
    if found is None or (found["sign"] and found["sign"] not in _SIGNS):
        raise ValueError(f'invalid JSONPath filter `{text}`: write one such as `@.type=="Ready"`')
    left = JsonPath(found["left"], _selectors(found["left"]))
    if not found["sign"]:
        return lambda value: [item for item in _items(slice(None), value) if left.find(item)]
    compare, right = _SIGNS[found["sign"]], _parse_operand(found["right"])

    def matches(item: Any) -> bool:
        pairs = ((a, b) for a in left.find(item) for b in right(item))
        return any(type(a) is type(b) and isinstance(a, str | int | float) and compare(a, b) for a, b in pairs)

    return lambda value: filter(matches, _items(slice(None), value))


def _parse_operand(text: str) -> _Selector:
    if text.startswith("@"):
        return JsonPath(text[1:], _selectors(text[1:])).find
    value: object
    if re.fullmatch(_QUOTED, text):
        value = text[1:-1]
    elif text in ("true", "false"):
        value = text == "true"
    elif re.fullmatch(r"[-+]?\d+(\.\d+)?", text):
        value = float(text) if "." in text else int(text)
    else:
        raise ValueError(f'invalid value `{text}` in a JSONPath filter: put text in quotes, as in `"{text}"`')
    return lambda _: [value]
