"""The changes to one resource since a list, and the proof that none is missing.

An open watch cannot tell a quiet cluster from a dead connection. So before each read, `catch_up` gets the current
resource version and waits for an event or a bookmark that reaches it. Events arrive in order, so that is the proof.

A gap is a time in which changes may have been missed, such as after a watch broke or etcd was restored.
`docs/dev/decisions/0025-one-view-per-run.md` has the reasoning.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from orchestrator.errors import ApiForbidden, OrchestratorError
from orchestrator.formats.decoding import decoder
from orchestrator.kube.resources import Resource
from orchestrator.kube.watch import Expired, Watch
from orchestrator.kube.wirescheduling import NamedObject

if TYPE_CHECKING:
    from orchestrator.engine.clock import Clock
    from orchestrator.kube.session import Session


#: The duration of each background watch. Only a watch that ends on time proves that the server was up throughout.
#: An etcd restore takes longer than this, so it always breaks at least one watch.
BACKGROUND_S = 10
#: The shortest watch that gets a bookmark. Source: k8s.io/apiserver, `pkg/storage/cacher/cache_watcher.go`,
#: nextBookmarkTime: one is due 2 s before the timeout, unless that moment has passed.
BOOKMARK_S = 3
#: A watch that ends this much earlier or later than requested counts as broken.
MAX_EARLY_END_S = 0.5
MAX_LATE_END_S = 5.0
#: How long past a watch's timeout to wait for a silent server. By then, the watch counts as broken anyway.
_SILENCE_S = MAX_LATE_END_S
#: The errors that count as a gap. ValueError means that a resource version is not a number.
_GAP_ERRORS = (OrchestratorError, Expired, ValueError)


class _WatchTimer:
    """Measures the time since its creation."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._started_at = clock.now()
        self._started_at_wall = clock.wall()

    def elapsed_s(self) -> float:
        # The monotonic clock stops while this machine is suspended, and the wall clock can be set back.
        return max(self._clock.now() - self._started_at, self._clock.wall() - self._started_at_wall)


class ChangeFeed[T]:
    """Collects changes in the background until the first gap, after which it stays closed. Thread-safe.

    Two watches may run at once. A background thread runs one `BACKGROUND_S` watch after another, and `catch_up` adds a
    `BOOKMARK_S` watch to get a bookmark sooner. Both go through `_record_one_watch`, which skips duplicate events.
    """

    def __init__(self, session: Session, clock: Clock, resource: Resource[T], version: int) -> None:
        self.version = version  # all changes up to this resource version have arrived
        self.closed = False
        self.forbidden = False  # the feed closed because a permission is missing
        self._session = session
        self._clock = clock
        self._resource = resource
        self._changes: dict[str, T | None] = {}
        self._lock = threading.Lock()
        self._background = contextlib.ExitStack()  # keeps the background watch open until `close`
        self._watch_timer = _WatchTimer(clock)  # times the current background watch
        self._start_background_watch()

    def close(self) -> None:
        """Stop watching."""
        with self._lock:
            self.closed = True
            self._background.close()

    def take_changes(self) -> tuple[dict[str, T | None], int]:
        """Return the changes since the last call, with None for deleted objects, and the version that they reach."""
        with self._lock:
            changes = self._changes
            self._changes = {}
            return changes, self.version

    def catch_up(self, read_version: Callable[[], str], wait_limit_s: float) -> bool:
        """Return True once every change from before this call has arrived; False if that cannot be proven.

        `read_version` returns the resource version of a consistent list. No further watch starts after `wait_limit_s`.
        """
        version_before = self.version
        try:
            target = int(read_version())
            if target < version_before:  # etcd was restored
                self.close()
                return False
            self._wait_for_version(target, deadline=self._clock.now() + wait_limit_s)
        except _GAP_ERRORS as err:
            self._close_after_error(err)
            return False
        if self.version < target:
            return False
        self._close_if_watch_overdue()
        return not self.closed

    def _wait_for_version(self, target: int, *, deadline: float) -> None:
        while True:
            self._close_if_watch_overdue()
            if self.closed or self.version >= target:
                return
            self._watch_briefly_for(target)
            if self._clock.now() >= deadline:
                return

    def _close_if_watch_overdue(self) -> None:
        if self._watch_timer.elapsed_s() > BACKGROUND_S + MAX_LATE_END_S:
            self.close()

    def _watch_briefly_for(self, target: int) -> None:
        """Open a second, short watch: the background watch gets its bookmark later, and may be half-open."""
        with Watch(lambda watch: self._record_one_watch(watch, BOOKMARK_S), self._session) as versions:
            for version in versions:
                if version >= target:
                    return

    def _start_background_watch(self) -> None:
        """Run `_watch_repeatedly` in a thread, inside a `Watch` through which `close` can interrupt it."""
        versions = self._background.enter_context(Watch(self._watch_repeatedly, self._session))

        def record_until_gap() -> None:
            try:
                for _ in versions:
                    pass  # `_record_one_watch` has already stored the change
            except _GAP_ERRORS as err:
                self._close_after_error(err)
            finally:
                self.close()  # without the background watch, nothing would notice a gap

        threading.Thread(target=record_until_gap, name=f"view-{self._resource.plural}", daemon=True).start()

    def _watch_repeatedly(self, watch: Watch[int]) -> Iterator[int]:
        while True:
            self._close_if_watch_overdue()
            if self.closed:
                return
            self._watch_timer = _WatchTimer(self._clock)
            yield from self._record_one_watch(watch, BACKGROUND_S)

    def _record_one_watch(self, watch: Watch[int], timeout_s: int) -> Iterator[int]:
        """Record the events of one request, and yield the version after each. Close the feed if it ends early."""
        resource = self._resource
        began = self._clock.now()
        query = {"resourceVersion": str(self.version)}
        for event in watch.events(resource.path, query, timeout_s=timeout_s, silence_s=_SILENCE_S):
            is_bookmark = event.type == "BOOKMARK"
            obj = watch.decode(decoder(NamedObject if is_bookmark else resource.wire_type), event.object)
            version = int(obj.metadata.resource_version)
            with self._lock:
                if version > self.version:  # otherwise the other watch was faster
                    if not is_bookmark:
                        fact = None if event.type == "DELETED" else resource.convert(obj)
                        self._changes[resource.name_of(obj.metadata)] = fact
                    self.version = version
            yield self.version
        ended_early = self._clock.now() - began < timeout_s - MAX_EARLY_END_S
        if ended_early:  # as when the server shuts down
            self.close()

    def _close_after_error(self, err: Exception) -> None:
        """Close without reporting the error. If it persists, the list that replaces this feed raises it."""
        if isinstance(err, ApiForbidden):
            self.forbidden = True
        self.close()
