"""Parse label selectors, and match them against labels. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from operator import gt, lt

from orchestrator.errors import BadUsage

_KEY = r"[A-Za-z0-9][-A-Za-z0-9_./]*"
_VALUE = r"[-A-Za-z0-9_.]*"
# Source: API concepts, "Labels and selectors": requirements joined by commas.
#: `key` or `!key`.
_EXISTENCE = re.compile(rf"(?P<negated>!\s*)?(?P<key>{_KEY})")
#: `key=value`, `key==value` or `key!=value`.
_EQUALITY = re.compile(rf"(?P<key>{_KEY})\s*(?P<operator>==?|!=)\s*(?P<values>{_VALUE})")
#: `key in (a,b)` or `key notin (a,b)`.
_MEMBERSHIP = re.compile(
    rf"(?P<key>{_KEY})\s+(?P<operator>in|notin)\s*\(\s*(?P<values>{_VALUE}(?:\s*,\s*{_VALUE})*)\s*\)"
)
_COMMA_OUTSIDE_PARENTHESES = re.compile(r",(?![^(]*\))")
_OPERATORS = {"=": "In", "==": "In", "in": "In", "!=": "NotIn", "notin": "NotIn"}
_INTEGER = re.compile(r"[+-]?[0-9]+")


@dataclass(frozen=True, slots=True)
class Requirement:
    """An expression of a label selector, or of a node selector."""

    key: str
    operator: str
    values: tuple[str, ...] = ()

    def holds(self, labels: Mapping[str, str]) -> bool:
        """Return whether the labels match."""
        # Source: k8s.io/apimachinery labels.Requirement.Matches: NotIn holds for a missing key, Gt and Lt for integers.
        match self.operator:
            case "In":
                return labels.get(self.key) in self.values
            case "NotIn":
                return labels.get(self.key) not in self.values
            case "Exists":
                return self.key in labels
            case "DoesNotExist":
                return self.key not in labels
            case "Gt" | "Lt" if _are_integers(labels.get(self.key, ""), *self.values):
                compare = gt if self.operator == "Gt" else lt
                return all(compare(int(labels[self.key]), int(value)) for value in self.values)
            case _:
                return False

    def __str__(self) -> str:
        match self.operator:
            case "Exists":
                return self.key
            case "DoesNotExist":
                return f"!{self.key}"
            case operator:
                return f"{self.key} {operator.lower()} ({','.join(self.values)})"


@dataclass(frozen=True, slots=True)
class Selector:
    """A LabelSelector. All its parts have to match. An empty selector matches everything."""

    labels: Mapping[str, str] = field(default_factory=dict)
    expressions: tuple[Requirement, ...] = ()

    @property
    def keys(self) -> set[str]:
        """The labels that it uses."""
        return {*self.labels, *(each.key for each in self.expressions)}

    def holds(self, labels: Mapping[str, str]) -> bool:
        """Return whether the labels match."""
        return self.labels.items() <= labels.items() and all(e.holds(labels) for e in self.expressions)

    def __str__(self) -> str:
        """Return the selector in the format of `labelSelector`."""
        return ",".join([*(f"{k}={v}" for k, v in self.labels.items()), *(str(e) for e in self.expressions)])


def _are_integers(*texts: str) -> bool:
    return all(_INTEGER.fullmatch(text) for text in texts)


def parse_selector(flag: str, text: str) -> Selector:
    """Parse a flag's value as an equality-based or set-based label selector. Raise BadUsage if it is neither."""
    requirements = []
    parts = _COMMA_OUTSIDE_PARENTHESES.split(text) if text else []
    for part in parts:
        requirement = _parse_requirement(part.strip())
        if requirement is None:
            raise BadUsage(
                f"{flag}={text} is not a label selector",
                remedy=f"for example {flag}=role=web or {flag}='zone in (a,b)'",
            )
        requirements.append(requirement)
    return Selector(expressions=tuple(requirements))


def _parse_requirement(text: str) -> Requirement | None:
    if match := _EXISTENCE.fullmatch(text):
        return Requirement(match["key"], "DoesNotExist" if match["negated"] else "Exists")
    if match := _EQUALITY.fullmatch(text) or _MEMBERSHIP.fullmatch(text):
        values = tuple(value.strip() for value in match["values"].split(","))
        return Requirement(match["key"], _OPERATORS[match["operator"]], values)
    return None
