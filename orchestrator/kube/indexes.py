"""Group objects by a key, with indexes that are updated incrementally as the objects change. Pure.

A run checks the cluster once for each node, so looping over all pods each time would be quadratic. In a large cluster,
readers return `IndexedObjects`, for which `by_node(pods)` and the like reuse an index. Other iterables are scanned.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping
from functools import cache
from operator import attrgetter
from typing import Any, Self

_NAMESPACE, _NODE = attrgetter("namespace"), attrgetter("node")


class _Index[K: Hashable, T]:
    """Objects grouped by a key. An update copies only the groups that change."""

    def __init__(self, key: Callable[[T], K | None]) -> None:
        self._key = key
        self._members: dict[K, dict[str, T]] = {}  # key -> object name -> object
        self.groups: dict[K, tuple[T, ...]] = {}  # the same objects as tuples, for callers

    def updated(self, before: Mapping[str, T], changes: Mapping[str, T | None]) -> _Index[K, T]:
        """Return the next index. Both mappings are by object name; None stands for a deleted object."""
        next_index = _Index(self._key)
        next_index._members = self._members.copy()
        next_index.groups = self.groups.copy()
        for group_key, members in self._changed_groups(before, changes).items():
            next_index._set_group(group_key, members)
        return next_index

    def _changed_groups(self, before: Mapping[str, T], changes: Mapping[str, T | None]) -> dict[K, dict[str, T]]:
        """Return the new members of each group that changes. This index is not modified."""
        changed: dict[K, dict[str, T]] = {}

        def copy_of_group(group_key: K) -> dict[str, T]:
            if group_key not in changed:
                changed[group_key] = self._members.get(group_key, {}).copy()
            return changed[group_key]

        for name, new in changes.items():
            if name in before and (old_key := self._key(before[name])) is not None:
                del copy_of_group(old_key)[name]
            if new is not None and (new_key := self._key(new)) is not None:
                copy_of_group(new_key)[name] = new
        return changed

    def _set_group(self, group_key: K, members: dict[str, T]) -> None:
        if members:
            self._members[group_key] = members
            self.groups[group_key] = tuple(members.values())
        else:
            del self._members[group_key], self.groups[group_key]


class IndexedObjects[T](tuple[T, ...]):  # noqa: SLOT001  a tuple cannot have slots
    """An immutable snapshot of objects that caches its group-by indexes, and passes them on to the next snapshot."""

    by_name: dict[str, T]
    _indexes: dict[Hashable, _Index[Any, T]]

    @classmethod
    def of(cls, by_name: dict[str, T]) -> Self:
        """Return a snapshot of these objects. The dictionary must not change afterward."""
        snapshot = cls(by_name.values())
        snapshot.by_name = by_name
        snapshot._indexes = {}
        return snapshot

    def updated(self, changes: Mapping[str, T | None], *, sort: bool = False) -> Self:
        """Return the next snapshot. None stands for a deleted object. `sort` keeps the objects in order of name."""
        if not changes:
            return self
        by_name = self.by_name.copy()
        for name, new in changes.items():
            if new is None:
                by_name.pop(name, None)
            else:
                by_name[name] = new
        if sort and any(name not in self.by_name for name in changes):
            by_name = {name: by_name[name] for name in sorted(by_name)}
        snapshot = self.of(by_name)
        for key, index in self._indexes.copy().items():  # another thread may add one
            snapshot._indexes[key] = index.updated(self.by_name, changes)  # noqa: SLF001  of this class
        return snapshot

    def groups[K: Hashable](self, key: Callable[[T], K | None]) -> Mapping[K, tuple[T, ...]]:
        """Return the index for `key`, which is built on first use."""
        if key not in self._indexes:
            self._indexes[key] = _Index(key).updated(before={}, changes=self.by_name)
        return self._indexes[key].groups


def grouped[T, K: Hashable](objects: Iterable[T], key: Callable[[T], K | None]) -> Mapping[K, Collection[T]]:
    """Group objects by a key, and leave out those whose key is None.

    A snapshot keeps an index for each `key`, so pass a module-level function that depends only on the object.
    """
    if isinstance(objects, IndexedObjects):
        return objects.groups(key)
    groups = defaultdict(list)
    for each in objects:
        if (group := key(each)) is not None:
            groups[group].append(each)
    return dict(groups)


def having[T](objects: Iterable[T], predicate: Callable[[T], bool]) -> Collection[T]:
    """Return the objects for which a module-level function returns True."""
    return grouped(objects, _predicate_as_key(predicate)).get(True, ())


@cache
def _predicate_as_key[T](predicate: Callable[[T], bool]) -> Callable[[T], bool | None]:
    """Return a key function that puts matching objects into the group True, and leaves out the others.

    A snapshot finds its index by the key function, so the same predicate must always get the same function.
    """
    return lambda each: True if predicate(each) else None


def by_namespace[T](objects: Iterable[T]) -> Mapping[str, Collection[T]]:
    """Group objects by their namespace."""
    return grouped(objects, _NAMESPACE)


def in_namespaces[T](objects: Iterable[T], namespaces: Iterable[str]) -> list[T]:
    """Return the objects of some namespaces."""
    groups = by_namespace(objects)
    return [each for namespace in sorted(set(namespaces)) for each in groups.get(namespace, ())]


def by_node[T](pods: Iterable[T]) -> Mapping[str, Collection[T]]:
    """Group pods by their node."""
    return grouped(pods, _NODE)


def on_nodes[T](pods: Iterable[T], nodes: Iterable[str]) -> list[T]:
    """Return the pods of some nodes."""
    groups = by_node(pods)
    return [pod for node in sorted(set(nodes)) for pod in groups.get(node, ())]
