"""The inputs that all parts of one node's eviction loop share.

A drain can move a pod: it detaches the pod from its ReplicaSet by a label change, so that the replacement starts while
the pod still serves. Another label change takes a pod out of its Services.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

from orchestrator.maintenance.drain.rules.eviction_strategy import PLAIN_EVICTION, EvictionStrategy
from orchestrator.maintenance.drain.rules.moved_pods import is_serving

if TYPE_CHECKING:
    from collections.abc import Mapping

    from orchestrator.engine.actions import StepContext
    from orchestrator.engine.parallel import Workers
    from orchestrator.kube.model import Pod
    from orchestrator.kube.protocols import KubeWriter
    from orchestrator.maintenance.drain.kept_pods import KeptPods
    from orchestrator.maintenance.drain.rules.params import DrainParams
    from orchestrator.maintenance.drain.shared_state import SharedState

#: The bounds on the share of the drain's timeout during which pods wait for replacements and connections.
MIN_WAITING_SHARE = 1 / 3
MAX_WAITING_SHARE = 1 / 2
#: The time to send the last evictions.
_MARGIN_S = 1.0


@dataclass(frozen=True, kw_only=True)
class DrainContext:
    """Which pods to evict, how, and with which tools."""

    node: str
    pods: tuple[Pod, ...]
    strategies: Mapping[str, EvictionStrategy]  # by the key of the pod
    params: DrainParams
    started_at: float
    writer: KubeWriter
    run: StepContext
    workers: Workers  # the threads that send requests
    shared: SharedState
    pods_gone_earlier: int = 0  # before the run was resumed
    pods_for_later: int = 0  # in a later stage, group or phase

    def strategy(self, pod: Pod) -> EvictionStrategy:
        """Return how the pod leaves the node."""
        return self.strategies.get(pod.key, PLAIN_EVICTION)

    @property
    def pods_to_relabel(self) -> list[Pod]:
        """The pods that leave their ReplicaSets or Services before their eviction."""
        return [pod for pod in self.pods if self.strategy(pod).relabels and is_serving(pod)]

    @property
    def kept(self) -> KeptPods:
        """The pods that stay on the node because a move has failed."""
        return self.shared.kept[self.node]

    @cached_property
    def waits_end_at(self) -> float:
        """When pods stop waiting for replacements and connections, so that they can terminate before the timeout.

        They wait for the time that the grace period leaves over, clamped to between a third and a half of the timeout,
        so that both the waits and the evictions always get some of it. With a timeout of 300 s, they wait for 150 s
        if the grace period is 30 s, and for 100 s if it is 600 s.
        """
        if self.run.deadline is None:
            return math.inf
        timeout_s = self.run.deadline - self.started_at
        grace_s: float | None = self.params.grace_period_s
        if grace_s is None:
            grace_s = max(pod.grace_s for pod in self.pods)
        spare_s = timeout_s - grace_s - _MARGIN_S
        shortest_s = timeout_s * MIN_WAITING_SHARE
        longest_s = timeout_s * MAX_WAITING_SHARE
        return self.started_at + min(max(shortest_s, spare_s), longest_s)

    def warn_continuing_without(self, what: str, why: str) -> None:
        """Warn that the drain continues without `what`."""
        self.run.emit("drain.degraded", level="warning", what=what, why=why)
