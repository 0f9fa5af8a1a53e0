"""Parse and evaluate the values of `kubectl wait --for`, as kubectl does. Pure.

Users write them in health checks, as in `condition=Ready` or `jsonpath={.status.phase}=Running`.

Source: kubectl, `pkg/cmd/wait`: `condition.go` and `json.go`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from orchestrator.kube import jsonpath

#: These are about whether objects exist, not about their content.
CREATE, DELETE = "create", "delete"
_CONDITIONS = jsonpath.parse(".status.conditions[*]")
#: The expression ends at the first `=` outside of brackets, as in `{.conditions[?(@.type=="Ready")].status}=True`.
_PATH_AND_VALUE = re.compile(r"(?P<path>(?:\[[^\]]*\]|[^=\[])*)(?:=(?P<value>.*))?", re.DOTALL)


class AmbiguousPath(Exception):
    """A JSONPath does not select one plain value of an object. kubectl reports an error then."""


@dataclass(frozen=True, slots=True)
class StatusCondition:
    """`condition=NAME[=STATUS]`."""

    name: str
    status: str

    def problem(self, manifest: Mapping[str, Any]) -> str:
        """Return why the object does not meet the condition; "" if it does."""
        condition = _find_condition(manifest, self.name)
        if condition is None:
            return f"it has no condition {self.name}"
        observed = condition.get("observedGeneration", manifest["status"].get("observedGeneration"))
        if isinstance(observed, int) and observed < manifest["metadata"].get("generation", 0):
            return "its controller has not seen the latest change yet"
        if _equals_ignoring_case(condition.get("status"), self.status):
            return ""
        why = condition.get("message") or condition.get("reason")
        return f"{condition['type']} is {condition.get('status')}" + (f" ({why})" if why else "")


@dataclass(frozen=True, slots=True)
class FieldValue:
    """`jsonpath=EXPRESSION[=VALUE]`."""

    path: jsonpath.JsonPath
    value: str | None  # None for any value

    def problem(self, manifest: Mapping[str, Any]) -> str:
        """Return why the object does not have the value; "" if it does. Raise AmbiguousPath."""
        values = self.path.find(manifest)
        if not values:
            return f"{self.path.text} is not set"
        if len(values) > 1:
            raise AmbiguousPath(f"{self.path.text} matches more than one value")
        if self.value is None:
            return ""
        if isinstance(values[0], dict | list):
            raise AmbiguousPath(f"{self.path.text} is an object or a list, not a value")
        actual = format_like_go(values[0])
        return "" if actual == self.value else f"{self.path.text} is {actual or 'empty'}, not {self.value}"


Requirement = StatusCondition | FieldValue


def parse(text: str) -> Requirement:
    """Parse `condition=…` or `jsonpath=…`. Quotes that a shell would have removed are ignored. Raise ValueError."""
    kind, _, rest = _unquoted(text.removeprefix("--for=")).partition("=")
    if kind.lower() == "condition" and rest:
        name, equals, status = rest.partition("=")
        return StatusCondition(_unquoted(name), _unquoted(status) if equals else "True")
    if kind != "jsonpath" or not rest:
        raise ValueError(f"`{text}` must be like `condition=Ready` or `jsonpath={{.status.phase}}=Running`")
    parts = _PATH_AND_VALUE.fullmatch(rest)
    if parts is None:
        raise ValueError(f"`{text}` has a `[` that is not closed")
    value = None if parts["value"] is None else _unquoted(parts["value"]).strip()
    if value is not None and (not value or value.startswith("=")):
        raise ValueError(f"`{text}` needs a single `=` and a value after the JSONPath")
    return FieldValue(jsonpath.parse(_unquoted(parts["path"])), value)


def requirements(texts: Iterable[str]) -> list[Requirement]:
    """Parse the values that are about the content of objects. Raise ValueError."""
    return [parse(text) for text in texts if text.lower() not in (CREATE, DELETE)]


def format_like_go(value: Any) -> str:
    """Return a value as Go prints it, because that text is what kubectl compares."""
    if value is None:
        return "<nil>"
    return str(value).lower() if isinstance(value, bool) else str(value).strip()


def _find_condition(manifest: Mapping[str, Any], name: str) -> dict[str, Any] | None:
    conditions = [each for each in _CONDITIONS.find(manifest) if isinstance(each, dict)]
    return next((each for each in conditions if _equals_ignoring_case(each.get("type"), name)), None)


def _equals_ignoring_case(value: Any, text: str) -> bool:
    return isinstance(value, str) and value.casefold() == text.casefold()


def _unquoted(text: str) -> str:
    text = text.strip()
    is_quoted = len(text) > 1 and text[0] == text[-1] and text[0] in "'\""
    return text[1:-1] if is_quoted else text
