"""Let the pods of a StatefulSet without a PDB leave one at a time, as in its own rollout. Pure.

Such pods often form a quorum. Each keeps its name, so a pod is back once a new pod with that name is Ready.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from orchestrator.maintenance.drain.delays import DelayReason, delay_of, max_delay_s
from orchestrator.maintenance.drain.rules.stateful_sets import is_starting

if TYPE_CHECKING:
    from orchestrator.kube.model import Pod
    from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy


@dataclass(slots=True, eq=False)
class Turns:
    """Which pods of one StatefulSet are away, and how long they are worth waiting for."""

    strategy: EvictionStrategy
    evicted_uids: Collection[str]  # the pods that are evicted from any node; the caller updates them
    #: The pods that were Ready or starting when the drain began. No other pod is waited for.
    expected_names: set[str] = field(default_factory=set)
    pods: dict[str, Pod] = field(default_factory=dict)  # the pods that exist, by name
    leaving_uids: set[str] = field(default_factory=set)  # the pods that this drain is evicting
    delay: DelayReason | None = None  # why the pods that are away are not Ready; None while an old one terminates
    delayed_since: float = 0.0

    def expect(self, pods: Iterable[Pod], wall: float) -> None:
        """Record which of these pods have to be Ready before the next eviction."""
        for pod in pods:
            if pod.deleting_since is None:
                is_expected = pod.ready or is_starting(pod, wall)
            else:
                is_expected = pod.uid in self.evicted_uids  # others may be stuck on a lost node, or scaled away
            if is_expected:
                self.expected_names.add(pod.name)

    def record(self, pod: Pod, *, is_leaving: bool = False, is_gone: bool = False) -> None:
        """Record the state of a pod."""
        if is_leaving:
            self.leaving_uids.add(pod.uid)
        else:
            self.leaving_uids.discard(pod.uid)
        known = self.pods.get(pod.name, pod)
        if is_gone and known.uid == pod.uid:
            self.pods.pop(pod.name, None)
        elif not is_gone and pod.created >= known.created:  # a watch may repeat the events of the previous pod
            self.pods[pod.name] = pod

    @property
    def away(self) -> list[str]:
        """The names of the pods that the next eviction waits for."""
        return sorted(name for name in self.expected_names if not self._is_back(name))

    def _is_back(self, name: str) -> bool:
        pod = self.pods.get(name)
        return pod is not None and pod.ready and not self._is_leaving(pod)

    def _is_leaving(self, pod: Pod) -> bool:
        return pod.deleting_since is not None or pod.uid in self.leaving_uids or pod.uid in self.evicted_uids

    def update_delay(self, now: float) -> None:
        """Find out why the pods are not back, and since when."""
        pods = [self.pods[name] for name in self.away if name in self.pods]
        delay = None if any(map(self._is_leaving, pods)) else delay_of(pods, refusal=None)
        if delay is not self.delay:
            self.delay = delay
            self.delayed_since = now

    @property
    def gives_up_at(self) -> float:
        """When it is clear that the pods do not come back; infinity while they still may."""
        if self.delay is None:
            return math.inf
        return self.delayed_since + max_delay_s(self.delay, self.strategy, rollout_may_stop_all=False)
