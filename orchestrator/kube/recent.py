"""Share expensive reads between the parts of a command that need them at nearly the same time."""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from typing import Any, cast

#: The key of the list of all nodes. It is the only result that a cordon changes.
NODES = "nodes"
#: Results expire after being unused for this long, such as during a confirmation prompt.
IDLE_S = 2.0
#: They also expire at this age. Reading 5,000 nodes and their pods takes a quarter of it.
MAX_AGE_S = 60.0


class RecentReads:
    """Results that describe a cluster at about the same moment. Thread-safe: each key is read only once.

    All results expire together. `get` does not check that: the owner replaces the whole object once it is `expired`.
    """

    def __init__(self, now: Callable[[], float] = lambda: 0.0) -> None:
        self._now = now
        self._lock = threading.RLock()
        self._results: dict[Hashable, Any] = {}
        self._created_at = self._used_at = now()
        self._reads_in_progress = 0

    def get[T](self, key: Hashable, read: Callable[[], T]) -> T:
        """Return the result of `read`, or the one that is already known under `key`."""
        with self.reading():
            if key not in self._results:
                self._results[key] = read()
            return cast("T", self._results[key])

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Do not count the time in this block as idle."""
        with self._lock:
            self._reads_in_progress += 1
            try:
                yield
            finally:
                self._used_at = self._now()
                self._reads_in_progress -= 1

    def forget(self, key: Hashable) -> None:
        """Drop one result."""
        with self._lock:
            self._results.pop(key, None)

    @property
    def expired(self) -> bool:
        """Whether the results are too old to use."""
        now = self._now()
        idle = not self._reads_in_progress and now - self._used_at > IDLE_S
        return idle or now - self._created_at > MAX_AGE_S
