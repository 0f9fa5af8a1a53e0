"""Explain a mistake in the settings file, and find its line.

A key path leads to a value: `["backup", "to", 0]` is the first item of `backup.to`.
"""

from __future__ import annotations

import re
from collections.abc import Collection

import yaml

#: An error of msgspec, such as "Expected `str`, got `int` - at `$.backup.to[0]`".
_VALIDATION_ERROR = re.compile(r"(?P<what>.*?)(?: - at `\$(?P<path>[^`]*)`)?$", re.DOTALL)
#: What msgspec calls a type, and what to write.
_ADVICE_BY_TYPE = {"bool": "write true or false", "array": "write a list, such as [VALUE]", "str": "put it in quotes"}
#: A key or an index in the path of a msgspec error: `.backup` or `[0]`.
_PATH_SEGMENT = re.compile(r"\.([A-Za-z0-9_-]+)|\[(\d+)\]")


def explain_validation_error(message: str, known_keys: Collection[str]) -> tuple[str, list[str | int]]:
    """Return an error of msgspec in plain words, and the path to the value."""
    if match := _VALIDATION_ERROR.fullmatch(message):
        problem = match["what"]
        path = match["path"] or ""
    else:
        problem = message
        path = ""
    key_path: list[str | int] = [name or int(index) for name, index in _PATH_SEGMENT.findall(path)]
    if unknown := re.fullmatch(r"Object contains unknown field `(.*)`", problem):
        key = unknown[1]
        return _unknown_key_message(key, known_keys), [*key_path, key]
    if types := re.fullmatch(r"Expected `(\w+)`, got `(\w+)`", problem):
        expected, actual = types.groups()
        advice = "it has no value" if actual == "null" else _ADVICE_BY_TYPE.get(expected, "")
        if advice:
            problem += f": {advice}"
    name = ".".join(str(segment) for segment in key_path)
    explanation = f"{name}: {problem}" if name else problem
    return explanation, key_path


def _unknown_key_message(key: str, known_keys: Collection[str]) -> str:
    normalized = key.strip().lower().replace("_", "-")
    hint = f": did you mean `{normalized}`?" if normalized in known_keys and normalized != key else ""
    return f"`{key}` is not a setting{hint}"


def line_number(node: yaml.Node | None, key_path: list[str | int]) -> int:
    """Return the zero-based line of the value at this path, or of its closest ancestor."""
    line = 0
    for segment in key_path:
        if isinstance(node, yaml.MappingNode):
            entries = [(key, value) for key, value in node.value if key.value == segment]
            if not entries:
                break
            key_node, node = entries[0]
            line = key_node.start_mark.line
        elif isinstance(node, yaml.SequenceNode) and _is_valid_index(segment, node):
            item = node.value[segment]
            line = item.start_mark.line
            node = item
    return line


def _is_valid_index(segment: str | int, sequence: yaml.SequenceNode) -> bool:
    return isinstance(segment, int) and segment < len(sequence.value)
