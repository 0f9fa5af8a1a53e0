"""What the drains of several nodes know about each other.

To *move* a pod is to detach it from its ReplicaSet, so that its replacement starts before the eviction.

If a move fails on any node, the run stops with its nodes cordoned. An evicted pod that no other node can run would then
stay down. So a drain delays such evictions while `others_may_move`, and skips them once `has_failed_move`.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from orchestrator.engine.clock import Clock
from orchestrator.maintenance.drain.kept_pods import KeptPods

#: How long after its probe a drain is expected to start. The runner only writes its journal in between.
START_S = 2.0


class SharedState:
    """What the concurrent drains of this process share.

    Each runs in its own thread, so the methods iterate over copies of the dictionaries.
    """

    def __init__(self) -> None:
        #: UIDs of evicted pods, so that no drain counts on a pod that another removes.
        self.evicted: set[str] = set()
        #: Deployment -> the `MoveQueue` that may move its pods now, so that two drains respect maxSurge and the PDB.
        self.deployment_locks: dict[tuple[str, str], object] = {}
        self.lock = threading.Lock()  # held while a drain chooses its next pods and adds them to `evicted`
        self.moving: set[str] = set()  # the nodes whose drains have yet to finish their moves
        self.kept: dict[str, KeptPods] = {}  # node -> the pods that stay on it because a move has failed
        self._started_steps: set[str] = set()  # IDs of steps: an upgrade may drain a node several times
        self._expected_until: dict[str, float] = {}  # node -> until when its drain may be about to start

    def others_may_move(self, node: str, now: float) -> bool:
        """Return whether the drain of another node has moves left, or is about to start."""
        starting = {name for name, until in self._expected_until.copy().items() if now < until}
        return bool((starting | self.moving) - {node})

    @contextmanager
    def probing(self, node: str, step: str, clock: Clock) -> Iterator[None]:
        """Count the node as about to drain, during its probe and for `START_S` afterwards.

        Probing a full node can take longer than draining a small one, which still has to wait for this node's moves.
        """
        if step in self._started_steps:  # the probe after `apply`
            yield
            return
        self._expected_until[node] = math.inf
        try:
            yield
        finally:
            self._expected_until[node] = clock.now() + START_S

    @property
    def has_failed_move(self) -> bool:
        """Whether the run is going to stop with its nodes cordoned."""
        return any(each.failed for each in tuple(self.kept.values()))

    @contextmanager
    def draining(self, node: str, step: str) -> Iterator[None]:
        """Announce the drain of a node, so that the others wait for its moves."""
        self._started_steps.add(step)
        self.kept[node] = KeptPods()
        self.moving.add(node)
        self._expected_until.pop(node, None)
        try:
            yield
        finally:
            self.moving.discard(node)
