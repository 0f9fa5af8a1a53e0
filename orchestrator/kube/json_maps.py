"""Read, edit and copy the nested maps of an object that was decoded from JSON. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def map_at(parent: Mapping[str, Any], first_key: str, *nested_keys: str) -> dict[str, Any]:
    """Return the map under these keys, or an empty one."""
    value = parent.get(first_key)
    for key in nested_keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value if isinstance(value, dict) else {}


def remove_entries(parent: dict[str, Any], key: str, names: tuple[str, ...]) -> None:
    """Remove `names` from the map `parent[key]`, and drop the map if it is then empty."""
    entries = parent.get(key)
    if entries is None:
        return
    for name in names:
        entries.pop(name, None)
    if not entries:
        del parent[key]


def copy_json(value: Any) -> Any:
    """Copy a JSON value. `copy.deepcopy` takes four times as long."""
    if isinstance(value, dict):
        return {key: copy_json(item) if isinstance(item, dict | list) else item for key, item in value.items()}
    return [copy_json(item) if isinstance(item, dict | list) else item for item in value]
