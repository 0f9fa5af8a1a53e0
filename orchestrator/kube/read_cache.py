"""A short-lived cache of what was read from the API server."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any, NamedTuple

from orchestrator.kube.model import Budget, Node
from orchestrator.kube.recent import NODES, RecentReads

if TYPE_CHECKING:
    from orchestrator.engine.clock import Clock


#: Results are reused for this long, unless this process has changed something since.
FRESH_S = 1.0
#: The same for PDBs, which this process never changes. Where their numbers matter, they come from a watch.
FRESH_BUDGETS_S = 5.0


class _CacheEntry[T](NamedTuple):
    read_at: float
    value: T


class ReadCache:
    """The results that a reader reuses, and the rules for dropping them when this process changes the cluster."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._entries: dict[str, _CacheEntry[Any]] = {}  # single nodes and most lists, for `FRESH_S`
        self._budgets: _CacheEntry[tuple[Budget, ...]] | None = None  # for `FRESH_BUDGETS_S`, regardless of writes
        self._recent_reads = RecentReads(clock.now)  # cluster-wide results that callers store and share
        self._recent_reads_lock = threading.Lock()

    def get[T](self, key: str, expected_type: type[T]) -> T | None:
        """Return the entry, unless it is missing or has expired."""
        entry = self._entries.get(key)
        if entry is None or not isinstance(entry.value, expected_type):
            return None
        is_fresh = self._clock.now() - entry.read_at < FRESH_S
        return entry.value if is_fresh else None

    def put[T](self, key: str, value: T) -> T:
        """Store an entry, and return its value.

        Invalidation relies on the keys: a node's is `node/NAME`, and that of a node's pods starts with `pods/`.
        """
        self._entries[key] = _CacheEntry(self._clock.now(), value)
        return value

    def drop_entries(self) -> None:
        """Drop what `put` has stored. PDBs and recent reads stay."""
        self._entries.clear()

    def get_budgets(self) -> tuple[Budget, ...] | None:
        """Return the PDBs, unless they are missing or have expired."""
        entry = self._budgets
        return entry.value if entry and self._clock.now() - entry.read_at < FRESH_BUDGETS_S else None

    def put_budgets(self, budgets: tuple[Budget, ...]) -> tuple[Budget, ...]:
        """Store the PDBs, and return them."""
        self._budgets = _CacheEntry(self._clock.now(), budgets)
        return budgets

    def drop_budgets(self) -> None:
        """Make the next read of PDBs go to the cluster."""
        self._budgets = None

    def recent_reads(self) -> RecentReads:
        """Return the cluster-wide results that callers share; empty once they have expired."""
        self.drop_expired_recent_reads()
        return self._recent_reads

    def drop_expired_recent_reads(self) -> None:
        """Free the memory of cluster-wide results that have expired."""
        with self._recent_reads_lock:
            if self._recent_reads.expired:
                self._drop_recent_reads()

    def _drop_recent_reads(self) -> None:
        self._recent_reads = RecentReads(self._clock.now)

    def on_pod_change(self) -> None:
        """Drop everything except the PDBs."""
        self.drop_entries()
        self._drop_recent_reads()

    def on_node_change(self, node: Node) -> None:
        """Drop the entry of this node."""
        self._entries.pop(f"node/{node.name}", None)

    def on_cordon_change(self, node: Node) -> None:
        """Drop the results that the cordon or uncordon of `node` changes. Lists of pods stay valid."""
        self._entries = {key: entry for key, entry in tuple(self._entries.items()) if key.startswith("pods/")}
        if node.unschedulable:
            self._recent_reads.forget(NODES)
        else:  # pending pods may now be scheduled
            self._drop_recent_reads()
