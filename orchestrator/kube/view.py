"""One view of a large cluster for a whole run. Each read is as fresh as a list, but transfers only the changes.

A "moment" is a number from a counter that orders reads and freshness proofs. A read may use a watch's data only if a
proof began after the read's moment. A "feed" is a watch that collects one resource's changes. A "proof" asks the API
server for the current resource version, and waits until the feed has reached it. For the reasons, see
`docs/dev/decisions/0025-one-view-per-run.md`.
"""

from __future__ import annotations

import itertools
import threading
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from orchestrator.engine.parallel import run_all
from orchestrator.kube.change_feed import ChangeFeed
from orchestrator.kube.resources import Resource
from orchestrator.kube.snapshot import Snapshot

if TYPE_CHECKING:
    from orchestrator.engine.clock import Clock
    from orchestrator.kube.session import Session

T = TypeVar("T")

#: Resources that are read as one tuple, such as the kinds of workloads. A resource may be in only one such tuple,
#: because its feed hands out each change once.
Resources = tuple[Resource[T], ...]

#: After this many watches in a row that were forbidden or got no bookmark, a resource is only listed.
MAX_FAILURES = 3
#: Earlier than every moment.
_NEVER = 0


@dataclass(frozen=True, slots=True)
class ViewLimits:
    """From how many objects a watch is better than a list. Waiting for a bookmark takes a second or two."""

    cluster: int = 10_000  # nothing is watched until one list is this long
    resource: int = 50  # even then, shorter lists are repeated
    namespace: int = 1_000  # the same for lists of pods in one namespace


class Lister(Protocol):
    """Sends consistent lists."""

    def list_resource(self, resource: Resource[Any], convert: Callable[[Any], T]) -> tuple[list[T], str]:
        """Return all objects, converted, and the list's resource version."""

    def current_version(self, resource: Resource[Any]) -> str:
        """Return the resource version that a list would have now."""


@dataclass(slots=True)
class _Tracked:
    """How one resource is kept up to date."""

    feed: ChangeFeed[Any] | None = None
    names: set[str] = field(default_factory=set)  # of its objects in the snapshot
    version: str = ""  # of these objects
    proven_at: int = _NEVER  # the list and the feed have every change from before this moment
    list_s: float = 0.0  # how long the last list took
    failures: int = 0
    lock: threading.Lock = field(default_factory=threading.Lock)

    def invalidate(self) -> None:
        """Stop watching, and make the next read list the resource."""
        self.proven_at = _NEVER
        if self.feed:
            self.feed.close()
            if self.feed.forbidden:
                self.failures += 1
            self.feed = None


@dataclass(slots=True)
class _Stored:
    """The latest snapshot of some resources. Take its lock before that of a `_Tracked`."""

    snapshot: Snapshot[Any] = field(default_factory=lambda: Snapshot.of({}))
    lock: threading.Lock = field(default_factory=threading.Lock)


class ClusterView:
    """Answers from watches where it can prove that they are up to date, and lists otherwise. Thread-safe."""

    def __init__(self, session: Session, clock: Clock, lister: Lister, limits: ViewLimits) -> None:
        self.limits = limits
        self._session = session
        self._clock = clock
        self._lister = lister
        self._moments = itertools.count(1)  # not a clock, which can return the same time twice
        self._tracked: dict[Resource[Any], _Tracked] = {}
        self._stored: dict[Resources[Any], _Stored] = {}
        self._closed = threading.Event()

    def close(self) -> None:
        """Stop all watches."""
        self._closed.set()
        for tracked in self._tracked.copy().values():
            if feed := tracked.feed:
                feed.close()

    def catch_up(self) -> int:
        """Bring all watched resources up to date in parallel. Return the moment to pass to `read`."""
        moment = next(self._moments)
        self._prove_all(self._tracked.copy(), moment)
        return moment

    def is_watched(self, resource: Resource[Any]) -> bool:
        """Return whether a read can probably do without a list."""
        feed = self._tracked[resource].feed if resource in self._tracked else None
        return feed is not None and not feed.closed

    def last_read(self, resources: Resources[T]) -> tuple[T, ...]:
        """Return objects that may be stale, to estimate what a list would cost."""
        return self._stored[resources].snapshot if resources in self._stored else ()

    def read(self, resources: Resources[T], moment: int | None = None) -> tuple[Snapshot[T], str]:
        """Return the objects with every change from before `moment` or this call, and the last resource's version."""
        moment = moment or next(self._moments)
        self._prove_all(resources, moment)
        stored = self._stored.setdefault(resources, _Stored())
        with stored.lock:
            for resource in resources:
                tracked = self._tracked.setdefault(resource, _Tracked())
                with tracked.lock:
                    self._update(stored, resource, moment)
            return stored.snapshot, tracked.version

    def _prove_all(self, resources: Iterable[Resource[Any]], moment: int) -> None:
        unproven = [each for each in resources if self.is_watched(each) and self._tracked[each].proven_at < moment]
        if unproven:
            run_all(unproven, lambda resource: self._prove(resource, moment))

    def _prove(self, resource: Resource[Any], moment: int) -> None:
        tracked = self._tracked[resource]
        with tracked.lock:
            proven_by_other_thread = tracked.proven_at > moment
            if tracked.feed is None or tracked.feed.closed or proven_by_other_thread:
                return
            began = next(self._moments)
            # Waiting longer than a list takes would not pay off.
            if tracked.feed.catch_up(lambda: self._lister.current_version(resource), patience_s=tracked.list_s):
                tracked.proven_at = began
                tracked.failures = 0
            elif not tracked.feed.closed:  # the watch works, but did not reach the version in time
                tracked.failures += 1
                tracked.feed.close()

    def _update(self, stored: _Stored, resource: Resource[Any], moment: int) -> None:
        """Apply a resource's changes to the snapshot. The caller holds both locks."""
        tracked = self._tracked[resource]
        try:
            changes = self._changes(resource, stored.snapshot, moment)
            # Names are added first and removed last, so that a list after a failure finds every deleted object.
            tracked.names.update(changes)
            stored.snapshot = stored.snapshot.updated(changes, sort=resource.sorted_by_name)
        except BaseException:
            tracked.invalidate()  # the feed does not repeat the changes that were lost
            raise
        tracked.names.difference_update(name for name, fact in changes.items() if fact is None)

    def _changes(self, resource: Resource[T], known: Snapshot[T], moment: int) -> dict[str, T | None]:
        """Return the objects that have changed since `known`, by name. None stands for a deleted object."""
        tracked = self._tracked[resource]
        if tracked.feed is None and tracked.proven_at > moment:  # another thread has just listed it
            return {}
        if tracked.feed and not tracked.feed.closed and tracked.proven_at > moment:
            changes, version = tracked.feed.take_changes()
            tracked.version = str(version)
            return changes
        return self._list(resource, known)

    def _list(self, resource: Resource[T], known: Snapshot[T]) -> dict[str, T | None]:
        """List a resource, and watch it from there if that pays off. Return how it differs from `known`."""
        tracked = self._tracked[resource]
        tracked.invalidate()

        def convert(obj: Any) -> tuple[str, T | None]:
            name = resource.name_of(obj.metadata)
            fact = resource.convert(obj)
            old = known.by_name.get(name)
            return name, old if old == fact else fact  # so that the cluster is not in memory twice

        moment = next(self._moments)
        began = self._clock.now()
        listed, tracked.version = self._lister.list_resource(resource, convert)
        tracked.proven_at = moment
        tracked.list_s = self._clock.now() - began
        pays_off = len(listed) >= self.limits.resource and tracked.failures < MAX_FAILURES
        can_compare_versions = tracked.version.isdecimal()  # a proof compares them as numbers
        if pays_off and can_compare_versions and not self._closed.is_set():
            tracked.feed = ChangeFeed(self._session, self._clock, resource, int(tracked.version))
            if self._closed.is_set():  # `close` ran in the meantime, and may have missed this feed
                tracked.feed.close()
        deleted = dict.fromkeys(tracked.names.difference(name for name, _ in listed))
        return deleted | {name: fact for name, fact in listed if fact is not known.by_name.get(name)}
