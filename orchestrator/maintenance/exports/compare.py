"""Compare the objects of two exports, field by field. Pure."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

#: A field that replaces the values of a Secret in an export. It holds what is known: `type`, `keys` or `encrypted`.
LEFT_OUT = "leftOut"
#: The parts of a Secret that must not be shown. The `kubectl apply` annotation also contains the values.
_SECRET_PARTS = (("data",), ("stringData",), ("metadata", "annotations"), ("encrypted",))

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
    metadata, group = manifest["metadata"], manifest["apiVersion"].rpartition("/")[0]
    return ObjectKey(metadata.get("namespace") or "", group, manifest["kind"], metadata["name"])


def compare(before: Iterable[Mapping[str, Any]], after: Iterable[Mapping[str, Any]]) -> Difference:
    """Compare the objects of two exports. Only `before` is held in memory, as text.

    If an object appears twice, the last one wins, as with `kubectl apply`.
    """
    old = {key_of(manifest): _json(manifest) for manifest in before}
    found: set[ObjectKey] = set()
    changed: dict[ObjectKey, tuple[FieldChange, ...]] = {}
    not_compared = 0
    for manifest in after:
        key = key_of(manifest)
        found.add(key)
        changed.pop(key, None)
        text = old.get(key)
        if text is None:
            continue
        former = json.loads(text)
        if LEFT_OUT in former or LEFT_OUT in manifest:
            known = [_outline(former), _outline(manifest)]
            shared = known[0].keys() & known[1].keys()
            not_compared += "encrypted" not in shared
            former, manifest = ({name: part[name] for name in shared} for part in known)  # noqa: PLW2901
        if changes := tuple(compare_objects(former, manifest, secret=(key.group, key.kind) == ("", "Secret"))):
            changed[key] = changes
    added, removed = sorted(found - old.keys()), sorted(old.keys() - found)
    return Difference(tuple(added), tuple(removed), dict(sorted(changed.items())), not_compared)


def implied_namespaces(found: Difference) -> dict[ObjectKey, str]:
    """Return the namespaces of objects that one side has without a namespace, and the other side in a single one."""
    placed: dict[ObjectKey, list[str]] = {}
    for key in (*found.added, *found.removed):
        placed.setdefault(replace(key, namespace=""), []).append(key.namespace)
    return {key: max(places) for key, places in placed.items() if len(places) == 2 and "" in places}


def compare_objects(before: Mapping[str, Any], after: Mapping[str, Any], *, secret: bool) -> Iterator[FieldChange]:
    """Yield the smallest fields that differ. The values of a Secret are omitted."""
    for path, old, new in _compare(before, after, ()):
        # Exports of earlier releases lack this port if the server chose it. Other fields decide whether there is one.
        if path == ("spec", "healthCheckNodePort") and None in (old, new) and before.get("kind") == "Service":
            continue
        if secret and any(path[: len(part)] == part for part in _SECRET_PARTS):
            yield FieldChange(_join(path), old and "", new and "", secret=True)
        else:
            yield FieldChange(_join(path), old, new)


def _outline(secret: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return what an export without values records about a Secret."""
    return secret.get(LEFT_OUT) or {"type": secret.get("type", ""), "keys": sorted(secret.get("data") or ())}


def _compare(before: Any, after: Any, path: _Path) -> Iterator[tuple[_Path, str | None, str | None]]:
    """Yield the path and both values, as JSON, of each part that differs."""
    if isinstance(before, list) and isinstance(after, list):
        before, after = _as_maps(before, after)
    if isinstance(before, dict) and isinstance(after, dict):
        for key in sorted(before.keys() | after.keys()):
            if key not in before:
                yield (*path, key), None, _json(after[key])
            elif key not in after:
                yield (*path, key), _json(before[key]), None
            else:
                yield from _compare(before[key], after[key], (*path, key))
    elif (texts := (_json(before), _json(after)))[0] != texts[1]:
        yield path, *texts


def _as_maps(*lists: list[Any]) -> Iterator[dict[str, Any]]:
    """Turn two lists into maps: by item name if the items have names, as containers do, or else by index."""
    names = [[item.get("name") if isinstance(item, dict) else None for item in items] for items in lists]
    named = all(None not in found and len(set(map(str, found))) == len(found) for found in names)
    for items, found in zip(lists, names, strict=True):
        yield {f"[{found[place] if named else place}]": item for place, item in enumerate(items)}


def _join(path: _Path) -> str:
    """Return a path as people write it, with brackets around keys that have dots or slashes."""
    parts = (key if key.startswith("[") else f"[{key}]" if "." in key or "/" in key else f".{key}" for key in path)
    return "".join(parts).removeprefix(".")


def _json(value: Any) -> str:
    return json.dumps(value, sort_keys=True, ensure_ascii=False)
