"""The differences of two exports, as text and as a document."""

from __future__ import annotations

import difflib
import json
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise, takewhile

from orchestrator.maintenance.exports.compare import Difference, FieldChange
from orchestrator.output.bodies import build
from orchestrator.output.schema import Document, Shape
from orchestrator.output.text import count

_WIDTH = 80
#: The maximum number of lines to show, and of characters to compare line by line.
_MAX_LINES = 20
_MAX_CHARACTERS = 100_000


class FieldDifferenceShape(Shape):
    """A field that differs."""

    path: str  # Such as `spec.template.spec.containers[web].image`.
    before: str | None  # The old value as JSON. Null if there is no such field.
    after: str | None  # The new value as JSON. Null if there is no such field.
    secret: bool  # Whether the field belongs to a Secret. If so, its values are replaced by empty strings.


class ObjectDifferenceShape(Shape):
    """An object that only one export has, or that differs."""

    change: str  # `added`, `removed` or `changed`.
    namespace: str | None  # Null if the object has none.
    group: str  # The API group. Empty for the core group.
    kind: str  # Such as `Deployment`.
    name: str  # The name of the object.
    fields: list[FieldDifferenceShape]  # The fields that differ. Empty unless the object is `changed`.


class ResourceDifference(Document):
    """The result of `resources diff`."""

    same: bool  # Whether no difference is known.
    objects: list[ObjectDifferenceShape]  # The objects that differ.
    #: The number of Secrets that are in both exports, but without their values in at least one.
    secrets_not_compared: int
    notes: list[str]  # Why the comparison may be unreliable, such as an incomplete export. Free text.


def difference(result: Difference) -> str:
    """Format the differences as text."""
    lines = [f"added    {key.text}" for key in result.added]
    lines += [f"removed  {key.text}" for key in result.removed]
    for key, changes in result.changed.items():
        lines.append(f"changed  {key.text}")
        for change in changes:
            lines += _field_lines(change)
    numbers = f"{len(result.added)} added, {len(result.removed)} removed, {len(result.changed)} changed"
    lines.append("no differences" if result.same else numbers)
    if result.secrets_not_compared:
        lines.append(f"not compared: the values of {count(result.secrets_not_compared, 'Secret')} that an export omits")
    return "\n".join([*lines, *(f"note: {note}" for note in result.notes)])


def _field_lines(change: FieldChange) -> Iterator[str]:
    if change.secret:
        yield f"  {change.path}: {_change_type(change)} (value hidden)"
        return
    before, after = (_display_value(value) for value in (change.before, change.after))
    if before == after:  # only the JSON shows the difference, as between "80" and 80
        before, after = change.before or "", change.after or ""
    line = f"  {change.path}: {before or '(none)'} → {after or '(none)'}"
    if "\n" not in line and len(line) <= _WIDTH:
        yield line
        return
    yield f"  {change.path}:"
    if len(before) + len(after) > _MAX_CHARACTERS:
        yield f"    {count(len(before), 'character')} → {count(len(after), 'character')}"
        return
    yield from _line_diff(before, after)


def _change_type(change: FieldChange) -> str:
    if change.before is None:
        return "added"
    return "removed" if change.after is None else "changed"


@dataclass(slots=True)
class _ChangedLine:
    sign: str  # `-` if it was removed, `+` if it was added
    text: str
    common_length: int = 0  # of the prefix that a replaced line and its replacement share


def _line_diff(before: str, after: str) -> Iterator[str]:
    """Yield the removed and added lines. A line and its replacement are both shown from where they differ."""
    compared = difflib.ndiff(before.split("\n") if before else [], after.split("\n") if after else [])
    lines = [_ChangedLine(sign=line[0], text=line[2:]) for line in compared if line.startswith(("- ", "+ "))]
    shown = lines[:_MAX_LINES]
    _measure_common_prefixes(shown)
    for line in shown:
        yield f"    {line.sign} {_truncate(line.text, line.common_length)}"
    if len(lines) > _MAX_LINES:
        yield f"    ... and {count(len(lines) - _MAX_LINES, 'more line')}"


def _measure_common_prefixes(lines: list[_ChangedLine]) -> None:
    """Set `common_length` wherever a removed line is followed by its replacement."""
    for old, new in pairwise(lines):
        if old.sign == "-" and new.sign == "+":
            equal = (ours == theirs for ours, theirs in zip(old.text, new.text, strict=False))
            old.common_length = new.common_length = sum(takewhile(bool, equal))


def _truncate(line: str, common_length: int) -> str:
    """Cut a long line around the place where it begins to differ."""
    room = _WIDTH - len("    - ")
    if len(line) <= room:
        return line
    context = room // 3  # how much of the common prefix stays visible
    preferred_start = max(0, common_length - context)
    max_start = len(line) - room + len("…")  # from here, the rest just fits
    start = min(preferred_start, max_start)
    shown = f"…{line[start:]}" if start else line
    return shown if len(shown) <= room else f"{shown[: room - 1]}…"


def _display_value(value: str | None) -> str:
    """Return a text as it is, and anything else as JSON. Control characters are escaped."""
    if value is None:
        return ""
    text = json.loads(value)
    is_plain_text = isinstance(text, str) and text and all(line.isprintable() for line in text.split("\n"))
    return text if is_plain_text else value


def document(result: Difference) -> ResourceDifference:
    """Build the result of `resources diff`."""
    changes = (("added", result.added), ("removed", result.removed), ("changed", result.changed))
    objects = [
        build(
            ObjectDifferenceShape,
            key,
            change=change,
            namespace=key.namespace or None,
            fields=result.changed.get(key, ()),
        )
        for change, keys in changes
        for key in keys
    ]
    return build(ResourceDifference, result, objects=objects)
