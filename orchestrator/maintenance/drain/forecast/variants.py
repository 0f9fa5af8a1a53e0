"""How the simulations of one forecast differ: in the order of evictions, and the choice of nodes. Pure."""

from __future__ import annotations

import math
import zlib

from orchestrator.kube.model import Pod
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.rules.moved_pods import workload_key_of


class SimulationVariant:
    """The choices in which simulations differ, derived from the number of the simulation."""

    def __init__(self, number: int, *, leaves_first: ApplicationKey | None = None) -> None:
        self._seed = number
        self._leaves_first = leaves_first
        self.evicts_largest_first = number == 0
        self.evicts_smallest_first = number == 1  # all later simulations evict in random order
        self.schedules_between_evictions = number % 2 == 0
        self.overlaps_moves = number % 2 == 1  # the next move begins before the last old pod has terminated
        self.ignores_free_capacity = number % 3 == 2  # in reality, the preferences of a pod can outweigh it

    def eviction_order(self, pod: Pod) -> tuple[float, str]:
        """Return the pod's sort key."""
        if self._leaves_first and workload_key_of(pod) == self._leaves_first:
            return -math.inf, pod.key
        size = pod.requests.get("cpu", 0.0) + pod.requests.get("memory", 0.0) / 2**32  # 4 GiB count as one CPU
        if self.evicts_largest_first:
            return -size, pod.key
        if self.evicts_smallest_first:
            return size, pod.key
        return self.pseudo_random(pod.key), pod.key

    def pseudo_random(self, text: str) -> int:
        """Return a number that looks random, and is the same in each forecast."""
        # CRCs of similar texts are correlated. Cubing modulo a prime scrambles them.
        return pow(zlib.crc32(f"{self._seed}{text}".encode()), 3, 2**31 - 1)
