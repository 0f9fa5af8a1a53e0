"""One view of a large cluster for a whole run. Each read is as fresh as a list, but transfers only the changes.

A resource is listed once, and then a watch (`ChangeFeed`) collects its changes. Before a read uses them, the feed is
synced: it has to reach the API server's current resource version. If it does not, the resource is listed again.

A tick is a number from a counter. Each read, list and sync takes one when it begins. A read with tick 5 can rely on a
list or sync with tick 6 or later, so concurrent reads share one sync.

For the reasons, see `docs/dev/decisions/0025-one-view-per-run.md`.
"""

from __future__ import annotations

import itertools
import threading
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol

from orchestrator.engine.parallel import run_all
from orchestrator.kube.change_feed import ChangeFeed
from orchestrator.kube.indexes import IndexedObjects
from orchestrator.kube.resources import Resource

if TYPE_CHECKING:
    from orchestrator.engine.clock import Clock
    from orchestrator.kube.session import Session


#: Resources that are read as one tuple, such as the kinds of workloads. A resource may be in only one such tuple,
#: because its feed hands out each change once.
type Resources[T] = tuple[Resource[T], ...]

#: After this many watches in a row that were forbidden or too slow to catch up, a resource is only listed.
MAX_FAILURES = 3
#: Earlier than every tick.
_NEVER = 0


@dataclass(frozen=True, slots=True)
class WatchThresholds:
    """The minimum object counts at which watching beats listing. Each read from a watch waits a second or two."""

    large_cluster_objects: int = 10_000
    min_objects: int = 50
    min_namespace_pods: int = 1_000

    def is_large_cluster(self, largest_list_size: int) -> bool:
        """Return whether to use the view at all."""
        return largest_list_size >= self.large_cluster_objects

    def is_large_resource(self, object_count: int) -> bool:
        """Return whether to watch a resource. Smaller ones are listed on every read."""
        return object_count >= self.min_objects

    def is_large_pod_list(self, pod_count: int) -> bool:
        """Return whether to read some pods of one namespace from the view, instead of listing only them."""
        return pod_count >= self.min_namespace_pods


class Lister(Protocol):
    """Lists objects with consistent reads."""

    def list_resource[T](self, resource: Resource[Any], convert: Callable[[Any], T]) -> tuple[list[T], str]:
        """Return all objects, converted, and the list's resource version."""

    def current_version(self, resource: Resource[Any]) -> str:
        """Return the resource version that a list would have now."""


@dataclass(slots=True)
class _SyncState:
    """How one resource is kept up to date."""

    #: None if the resource is not watched. An open feed collects the changes since the last list. A closed feed may
    #: have missed some, so the next read discards it and lists the resource again.
    feed: ChangeFeed[Any] | None = None
    #: The resource's objects in the snapshot. A relist detects deletions by comparing with these names.
    names: set[str] = field(default_factory=set)
    version: str = ""  # the resource version of these objects
    synced_tick: int = _NEVER  # the list and the feed have every change from before this tick
    list_s: float = 0.0  # how long the last list took
    watch_failures: int = 0
    lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def open_feed(self) -> ChangeFeed[Any] | None:
        """The feed, unless it is closed."""
        feed = self.feed
        return feed if feed and not feed.closed else None

    def is_synced_since(self, tick: int) -> bool:
        """Return whether a list or sync that began after `tick` has succeeded."""
        return self.synced_tick > tick

    def close_slow_feed(self) -> None:
        """Close a feed that works, but is too slow to catch up."""
        self.watch_failures += 1
        if self.feed:
            self.feed.close()

    def invalidate(self) -> None:
        """Discard the feed, and make the next read list the resource."""
        self.synced_tick = _NEVER
        if self.feed is None:
            return
        self.feed.close()
        if self.feed.forbidden:  # unlike a lost connection, this is likely to happen again
            self.watch_failures += 1
        self.feed = None


@dataclass(slots=True)
class _CachedSnapshot:
    """The latest snapshot of some resources. Take its lock before that of a `_SyncState`."""

    snapshot: IndexedObjects[Any] = field(default_factory=lambda: IndexedObjects.of({}))
    lock: threading.Lock = field(default_factory=threading.Lock)


class ClusterView:
    """Answers from watches where it can prove that they are up to date, and lists otherwise. Thread-safe."""

    def __init__(self, session: Session, clock: Clock, lister: Lister, thresholds: WatchThresholds) -> None:
        self.thresholds = thresholds
        self._session = session
        self._clock = clock
        self._lister = lister
        self._ticks = itertools.count(1)  # a real clock can return the same time twice
        self._sync_states: dict[Resource[Any], _SyncState] = {}
        self._snapshots: dict[Resources[Any], _CachedSnapshot] = {}
        self._closed = threading.Event()

    def close(self) -> None:
        """Stop all watches."""
        self._closed.set()
        for state in self._sync_states.copy().values():
            if feed := state.feed:
                feed.close()

    def catch_up(self) -> int:
        """Bring all watched resources up to date in parallel. Return the tick to pass to `read`."""
        tick = next(self._ticks)
        self._sync_feeds(list(self._sync_states), tick)
        return tick

    def is_watched(self, resource: Resource[Any]) -> bool:
        """Return whether a read can probably do without a list."""
        return resource in self._sync_states and self._sync_states[resource].open_feed is not None

    def last_read[T](self, resources: Resources[T]) -> tuple[T, ...]:
        """Return objects that may be stale, to estimate what a list would cost."""
        return self._snapshots[resources].snapshot if resources in self._snapshots else ()

    def read[T](self, resources: Resources[T], tick: int | None = None) -> tuple[IndexedObjects[T], str]:
        """Return objects that are at least as fresh as `tick` (default: now), and the version of `resources[-1]`.

        The version is for callers that read a single resource, and then watch it from there.
        """
        tick = tick or next(self._ticks)
        self._sync_feeds(resources, tick)
        cached = self._snapshots.setdefault(resources, _CachedSnapshot())
        with cached.lock:
            for resource in resources:
                state = self._sync_states.setdefault(resource, _SyncState())
                with state.lock:
                    self._update_snapshot(cached, resource, tick)
            return cached.snapshot, self._sync_states[resources[-1]].version

    def _sync_feeds(self, resources: Iterable[Resource[Any]], tick: int) -> None:
        watched = filter(self.is_watched, resources)
        stale = [resource for resource in watched if not self._sync_states[resource].is_synced_since(tick)]
        if stale:
            run_all(stale, lambda resource: self._sync_feed(resource, tick))

    def _sync_feed(self, resource: Resource[Any], tick: int) -> None:
        state = self._sync_states[resource]
        with state.lock:
            synced_by_other_thread = state.is_synced_since(tick)
            feed = state.open_feed
            if feed is None or synced_by_other_thread:
                return
            sync_tick = next(self._ticks)
            # Waiting longer than a list takes would not pay off.
            if feed.catch_up(lambda: self._lister.current_version(resource), wait_limit_s=state.list_s):
                state.synced_tick = sync_tick
                state.watch_failures = 0
            elif not feed.closed:
                state.close_slow_feed()

    def _update_snapshot(self, cached: _CachedSnapshot, resource: Resource[Any], tick: int) -> None:
        """Apply a resource's changes to the snapshot. The caller holds both locks."""
        state = self._sync_states[resource]
        try:
            changes = self._take_changes_or_relist(resource, cached.snapshot, tick)
            # Even if the update fails, `names` must cover the snapshot, or the next relist would miss deletions.
            # So new names are added before the update, and deleted ones are removed after it.
            state.names.update(changes)
            cached.snapshot = cached.snapshot.updated(changes, sort=resource.sorted_by_name)
        except BaseException:
            state.invalidate()  # the feed does not repeat the changes that were lost
            raise
        state.names.difference_update(name for name, item in changes.items() if item is None)

    def _take_changes_or_relist[T](
        self, resource: Resource[T], known: IndexedObjects[T], tick: int
    ) -> dict[str, T | None]:
        """Return the objects that have changed since `known`, by name. None stands for a deleted object."""
        state = self._sync_states[resource]
        if not state.is_synced_since(tick):  # it has no feed, or the feed did not catch up
            return self._relist_and_watch(resource, known)
        if state.feed is None:  # another read has already listed it after `tick`
            return {}
        if state.feed.closed:  # the watch has ended since the sync
            return self._relist_and_watch(resource, known)
        changes, version = state.feed.take_changes()
        state.version = str(version)
        return changes

    def _relist_and_watch[T](self, resource: Resource[T], known: IndexedObjects[T]) -> dict[str, T | None]:
        """List a resource, and watch it from there if that pays off. Return how it differs from `known`."""
        state = self._sync_states[resource]
        state.invalidate()
        tick = next(self._ticks)
        began = self._clock.now()
        listed, state.version = self._lister.list_resource(
            resource, lambda obj: _convert_or_reuse(resource, obj, known)
        )
        state.synced_tick = tick
        state.list_s = self._clock.now() - began
        if self.thresholds.is_large_resource(len(listed)) and state.watch_failures < MAX_FAILURES:
            self._start_feed(resource)
        return _diff(known, state.names, dict(listed))

    def _start_feed(self, resource: Resource[Any]) -> None:
        state = self._sync_states[resource]
        can_compare_versions = state.version.isdecimal()  # a sync compares them as numbers
        if not can_compare_versions or self._closed.is_set():
            return
        state.feed = ChangeFeed(self._session, self._clock, resource, int(state.version))
        if self._closed.is_set():  # `close` ran in the meantime, and may have missed this feed
            state.feed.close()


def _convert_or_reuse[T](resource: Resource[T], obj: Any, known: IndexedObjects[T]) -> tuple[str, T | None]:
    """Return the name and the model of a listed object.

    An unchanged object keeps its known instance, so the cluster is not in memory twice, and `_diff` can use `is`.
    """
    name = resource.name_of(obj.metadata)
    new = resource.convert(obj)
    old = known.by_name.get(name)
    if old == new:
        return name, old
    return name, new


def _diff[T](known: IndexedObjects[T], known_names: set[str], listed: dict[str, T | None]) -> dict[str, T | None]:
    """Return the new and changed objects by name, and None for each deleted one."""
    deleted_names = known_names.difference(listed)
    changed = {name: item for name, item in listed.items() if item is not known.by_name.get(name)}
    return dict.fromkeys(deleted_names) | changed
