"""Compare the objects of two exports, field by field. Pure.

An export is the set of manifests that `resources export` writes. It may omit or encrypt the values of Secrets. Those
are then compared only by what both exports record about them.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

#: A field that replaces the values of a Secret in an export. It holds what is known: `type`, `keys` or a fingerprint.
LEFT_OUT = "leftOut"
#: The key in `LEFT_OUT` under which an encrypted export records a fingerprint of the Secret.
_FINGERPRINT = "encrypted"
#: The parts of a Secret that must not be shown. The `kubectl apply` annotation also contains the values.
_SECRET_PARTS = (("data",), ("stringData",), ("metadata", "annotations"), (_FINGERPRINT,))

_Path = tuple[str, ...]


@dataclass(frozen=True, slots=True, order=True)
class ObjectKey:
    """The identity of an object. It does not depend on the API version or the file name."""

    namespace: str  # "" for objects without a namespace
    group: str  # "" for the core group
    kind: str
    name: str

    @property
    def text(self) -> str:
        """The object as shown in messages."""
        # Groups without a dot, such as `apps`, are built in, so the kind alone is clear.
        kind = f"{self.kind}.{self.group}" if "." in self.group else self.kind
        return f"{kind} {self.namespace}{'/' if self.namespace else ''}{self.name}"


@dataclass(frozen=True, slots=True)
class FieldChange:
    """A field that differs. A value is JSON; None if the object does not have the field."""

    path: str  # such as `spec.template.spec.containers[web].image`
    before: str | None
    after: str | None
    secret: bool = False  # the values are not shown


@dataclass(frozen=True, slots=True)
class Difference:
    """The differences of two exports."""

    added: tuple[ObjectKey, ...]
    removed: tuple[ObjectKey, ...]
    changed: Mapping[ObjectKey, tuple[FieldChange, ...]]
    secrets_not_compared: int = 0  # Secrets whose values at least one export left out
    notes: tuple[str, ...] = ()  # other reasons why the comparison may be unreliable

    @property
    def same(self) -> bool:
        """Whether no difference is known."""
        return not (self.added or self.removed or self.changed)


def key_of(manifest: Mapping[str, Any]) -> ObjectKey:
    """Return the key of an object."""
    metadata = manifest["metadata"]
    group = manifest["apiVersion"].rpartition("/")[0]
    return ObjectKey(metadata.get("namespace") or "", group, manifest["kind"], metadata["name"])


def compare(before: Iterable[Mapping[str, Any]], after: Iterable[Mapping[str, Any]]) -> Difference:
    """Compare the objects of two exports. Only `before` is held in memory, as text.

    If an object appears twice, the last one wins, as with `kubectl apply`.
    """
    before_json_by_key = {key_of(manifest): _json(manifest) for manifest in before}
    after_keys: set[ObjectKey] = set()
    changed: dict[ObjectKey, tuple[FieldChange, ...]] = {}
    not_compared = 0
    for after_object in after:
        key = key_of(after_object)
        after_keys.add(key)
        changed.pop(key, None)  # forget an earlier duplicate
        if key not in before_json_by_key:
            continue
        before_object = json.loads(before_json_by_key[key])
        is_secret = key.group == "" and key.kind == "Secret"
        old, new = _comparable_fields(before_object, after_object)
        changes = tuple(compare_objects(old, new, secret=is_secret))
        if not _can_compare_values(before_object, after_object):
            not_compared += 1
        if changes:
            changed[key] = changes
    added = sorted(after_keys - before_json_by_key.keys())
    removed = sorted(before_json_by_key.keys() - after_keys)
    return Difference(tuple(added), tuple(removed), dict(sorted(changed.items())), not_compared)


def implied_namespaces(difference: Difference) -> dict[ObjectKey, str]:
    """Infer the namespaces that one side omits.

    `Service web` on one side and `Service shop/web` on the other imply `shop`, unless there are more candidates.
    """
    namespaces_by_key: dict[ObjectKey, list[str]] = {}
    for key in (*difference.added, *difference.removed):
        namespaces_by_key.setdefault(replace(key, namespace=""), []).append(key.namespace)
    return {
        key: namespaces[0] or namespaces[1]
        for key, namespaces in namespaces_by_key.items()
        if len(namespaces) == 2 and "" in namespaces
    }


def compare_objects(before: Mapping[str, Any], after: Mapping[str, Any], *, secret: bool) -> Iterator[FieldChange]:
    """Yield the smallest fields that differ. The values of a Secret are omitted."""
    for path, old, new in _differing_parts(before, after, ()):
        # Exports of earlier releases lack this port if the server chose it. So ignore it if one side lacks it:
        # adding or removing it also shows as a change of `type` or `externalTrafficPolicy`.
        is_health_check_port = before.get("kind") == "Service" and path == ("spec", "healthCheckNodePort")
        if is_health_check_port and None in (old, new):
            continue
        if secret and any(path[: len(part)] == part for part in _SECRET_PARTS):
            yield FieldChange(_format_path(path), _redact(old), _redact(new), secret=True)
        else:
            yield FieldChange(_format_path(path), old, new)


def _redact(value: str | None) -> str | None:
    return None if value is None else ""


def _is_either_redacted(before: Mapping[str, Any], after: Mapping[str, Any]) -> bool:
    return LEFT_OUT in before or LEFT_OUT in after


def _can_compare_values(before: Mapping[str, Any], after: Mapping[str, Any]) -> bool:
    """Return whether both objects have their values, or both have a fingerprint of them."""
    if not _is_either_redacted(before, after):
        return True
    return _FINGERPRINT in _outline(before) and _FINGERPRINT in _outline(after)


def _comparable_fields(
    before: Mapping[str, Any], after: Mapping[str, Any]
) -> tuple[Mapping[str, Any], Mapping[str, Any]]:
    """Return both objects. If either is a redacted Secret, reduce them to the fields that are known about both."""
    if not _is_either_redacted(before, after):
        return before, after
    old = _outline(before)
    new = _outline(after)
    shared = old.keys() & new.keys()
    return {name: old[name] for name in shared}, {name: new[name] for name in shared}


def _outline(secret: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return what an export without values records about a Secret."""
    keys = {*(secret.get("data") or ()), *(secret.get("stringData") or ())}
    return secret.get(LEFT_OUT) or {"type": secret.get("type", ""), "keys": sorted(keys)}


def _differing_parts(before: Any, after: Any, path: _Path) -> Iterator[tuple[_Path, str | None, str | None]]:
    """Yield the path and both values, as JSON, of each part that differs."""
    if isinstance(before, list) and isinstance(after, list):
        # Source: Kubernetes documentation, "Init Containers": they run in the order of the list.
        if path[-1] == "initContainers" and _is_reordered(before, after):
            yield path, _json(_item_names(before)), _json(_item_names(after))
        as_map = _items_by_name if _has_unique_names(before) and _has_unique_names(after) else _items_by_index
        yield from _differing_parts(as_map(before), as_map(after), path)
    elif isinstance(before, dict) and isinstance(after, dict):
        for key in sorted(before.keys() | after.keys()):
            if key not in before:
                yield (*path, key), None, _json(after[key])
            elif key not in after:
                yield (*path, key), _json(before[key]), None
            else:
                yield from _differing_parts(before[key], after[key], (*path, key))
    else:
        old = _json(before)
        new = _json(after)
        if old != new:
            yield path, old, new


def _is_reordered(before: list[Any], after: list[Any]) -> bool:
    """Return whether the named items that are in both lists have a different order."""
    if not (_has_unique_names(before) and _has_unique_names(after)):
        return False  # they are compared by index
    old = _item_names(before)
    new = _item_names(after)
    return [name for name in old if name in new] != [name for name in new if name in old]


def _item_names(items: list[Any]) -> list[str]:
    return [str(item["name"]) for item in items]


def _items_by_name(items: list[Any]) -> dict[str, Any]:
    return {f"[{item['name']}]": item for item in items}


def _items_by_index(items: list[Any]) -> dict[str, Any]:
    return {f"[{index}]": item for index, item in enumerate(items)}


def _has_unique_names(items: list[Any]) -> bool:
    names = {str(item["name"]) for item in items if isinstance(item, dict) and item.get("name") is not None}
    return len(names) == len(items)


def _format_path(path: _Path) -> str:
    """Return a path as people write it, with brackets around keys that have dots or slashes."""
    return "".join(map(_path_segment, path)).removeprefix(".")


def _path_segment(key: str) -> str:
    if key.startswith("["):  # a list item
        return key
    return f"[{key}]" if "." in key or "/" in key else f".{key}"


def _json(value: Any) -> str:
    return json.dumps(value, sort_keys=True, ensure_ascii=False)
