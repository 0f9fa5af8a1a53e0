"""Count how many pods may be evicted now, for each PDB and for each workload without one. Pure."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

from orchestrator.kube.workloads import ApplicationKey, replicated_application
from orchestrator.maintenance.drain.rules.budgets import describe_wait
from orchestrator.maintenance.drain.turns import Turns
from orchestrator.maintenance.drain.waits import WAITING_FOR_POD_LIST, waiting_for_new_pod

if TYPE_CHECKING:
    from orchestrator.kube.model import Budget, Pod
    from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy

#: How often an eviction is tried although a PDB allows none: the watch may be broken, or its numbers stale.
TRY_ANYWAY_S = 5.0


class Allowance(Protocol):
    """A limit on evictions. Pods wait while it is used up, but only until a deadline."""

    @property
    def why(self) -> str:
        """What pods wait for while no eviction is allowed."""

    @property
    def try_anyway_at(self) -> float | None:
        """The deadline of the current wait; None without a wait."""

    def allows_eviction(self) -> bool:
        """Return whether another pod may be evicted."""

    def begin_wait(self, now: float) -> float:
        """Begin a wait unless one is in progress, and return its deadline."""

    def on_wait_expired(self, now: float) -> None:
        """Record that an eviction is tried now although none is allowed."""


@dataclass(slots=True)
class PdbAllowance:
    """What a PDB still allows. Evictions that its numbers do not show yet are subtracted.

    Source: policy/v1 `status.disruptedPods`: the server adds a pod there in the same write that decrements
    `disruptionsAllowed`; the controller removes the pod when it has seen the deletion.
    """

    budget: Budget
    granted_at: float = -math.inf  # the time of the last eviction
    in_flight: set[str] = field(default_factory=set)  # the names of evicted pods that its numbers do not show yet
    has_refused: bool = False  # the API server has refused an eviction since the last update
    try_anyway_at: float | None = None  # when to try an eviction although it allows none

    @property
    def why(self) -> str:
        """Why no eviction is allowed."""
        if self.budget.allowed > 0 and not self.has_refused:
            return f"{describe_wait(self.budget)}; evictions in progress use that up"
        return describe_wait(self.budget)

    def allows_eviction(self) -> bool:
        """Return whether another pod may be evicted."""
        return not self.has_refused and self.budget.allowed - len(self.in_flight) > 0

    def update(self, budget: Budget) -> None:
        """Record the new numbers."""
        self.budget = budget
        self.in_flight -= budget.disrupted
        self.has_refused = False
        self._end_wait_if_allowed()

    def uncount(self, pod: str) -> None:
        """Stop counting a pod, by name: its eviction was refused, or the pod is gone."""
        self.in_flight.discard(pod)
        self._end_wait_if_allowed()

    def begin_wait(self, now: float) -> float:
        """Begin a wait unless one is in progress, and return its deadline."""
        if self.try_anyway_at is None:
            self.try_anyway_at = now + TRY_ANYWAY_S
        return self.try_anyway_at

    def on_wait_expired(self, now: float) -> None:
        """Begin the next wait: the API server will probably refuse this eviction."""
        self.try_anyway_at = now + TRY_ANYWAY_S

    def _end_wait_if_allowed(self) -> None:
        if self.allows_eviction():
            self.try_anyway_at = None


@dataclass(slots=True, eq=False)
class WorkloadAllowance:
    """How many pods of a workload without a PDB may leave the node.

    The workload's *other* pods are those that this drain does not evict: replicas on other nodes, and replacements.

    - If one of them is ready at the start, all pods may leave while it stays ready.
    - Otherwise this acts like a PDB with `maxUnavailable: 50%`: of four pods, two leave and two wait for replacements.
      A single replica does not wait.
    - In addition, the pods of a StatefulSet leave one at a time (`turns`), as long as they come back.

    Nobody asked for this protection, so it ends after `wait_limit_s` without another ready replacement, and at the
    latest at `hard_deadline`.
    """

    identity: ApplicationKey
    uids_to_evict: frozenset[str]
    wait_limit_s: float
    hard_deadline: float
    evicted_uids: Collection[str]  # the pods that are evicted from any node; shared with the caller, which updates it
    ends_at: float  # when the protection ends
    #: UIDs of the ready pods on the node that are not being evicted. The eviction queue updates them.
    ready_on_node: set[str] = field(default_factory=set)
    #: The workload's pods that are not in `uids_to_evict`, by UID; None before the namespace was read.
    other_pods: dict[str, Pod] | None = None
    ready_other_uids: set[str] = field(default_factory=set)
    min_ready: int = 0  # how many pods have to stay ready, on all nodes together
    has_expired: bool = False  # the protection has ended
    turns: Turns | None = None  # None unless its pods leave one at a time
    started_wall: float = 0.0  # the wall-clock time at which the drain began

    @property
    def key(self) -> str:
        """`namespace/kind/name`, which is never the key of a PDB."""
        return f"{self.identity.namespace}/{self.identity.kind}/{self.identity.name}"

    @property
    def name(self) -> str:
        """The name in messages."""
        return f"{self.identity.kind} {self.identity.namespace}/{self.identity.name}"

    @property
    def why(self) -> str:
        """What pods wait for while no eviction is allowed."""
        if self.other_pods is None:
            return WAITING_FOR_POD_LIST
        return waiting_for_new_pod([self.identity.name], "the next one" if self._keeps_minimum else "the last one")

    @property
    def needs_replacements(self) -> bool:
        """Whether some pods have to wait for replacements."""
        return self.other_pods is not None and (self._count_ready_others() < self.min_ready or self._awaits_turn)

    @property
    def _awaits_turn(self) -> bool:
        return self.turns is not None and bool(self.turns.away)

    @property
    def _keeps_minimum(self) -> bool:
        """Whether enough pods stay ready if another one leaves."""
        return len(self.ready_on_node) + self._count_ready_others() > self.min_ready

    @property
    def wait_ends_at(self) -> float:
        """When the current wait ends. The last ready pods wait longer than those that only take turns."""
        if self.turns and self.other_pods is not None and self._keeps_minimum:
            return min(self.ends_at, self.turns.gives_up_at)
        return self.ends_at

    @property
    def unready(self) -> tuple[Pod, ...]:
        """The other pods that are not ready."""
        return tuple(pod for uid, pod in (self.other_pods or {}).items() if uid not in self.ready_other_uids)

    @property
    def try_anyway_at(self) -> float | None:
        """When the current wait ends; None while another pod may leave."""
        return None if self.allows_eviction() else self.wait_ends_at

    def covers(self, pod: Pod) -> bool:
        """Return whether `pod` is one of the pods to evict."""
        return pod.uid in self.uids_to_evict

    def allows_eviction(self) -> bool:
        """Return whether another pod may be evicted."""
        if self.has_expired:
            return True
        if self.other_pods is None:
            return False
        return self._keeps_minimum and not self._awaits_turn

    def _count_ready_others(self) -> int:
        return len(self.ready_other_uids.difference(self.evicted_uids))

    def set_pods(self, pods: Collection[Pod], now: float) -> None:
        """Record all `pods` of the namespace."""
        self.other_pods = {}
        self.ready_other_uids = set()
        for pod in pods:
            self.pod_changed(pod, now, gone=False)
        self.min_ready = self._minimum_ready(filter(self.covers, pods), self.other_pods.values())
        self._extend_deadline(now)
        if self.turns:
            # A pod on this node that is not in `uids_to_evict` cannot come back, or leaves in a later group.
            nodes = {pod.node for pod in pods if self.covers(pod)}
            members = (pod for pod in pods if replicated_application(pod) == self.identity)
            self.turns.expect((pod for pod in members if self.covers(pod) or pod.node not in nodes), self.started_wall)

    def _minimum_ready(self, pods_to_evict: Iterable[Pod], other_pods: Iterable[Pod]) -> int:
        """Return how many pods have to stay ready: half of them, unless one of the other pods is ready."""
        if self.ready_other_uids:
            return 1  # that pod already meets this, so all pods may leave the node
        active_on_node = [pod for pod in pods_to_evict if pod.deleting_since is None and not pod.finished]
        # A pod that fits on no node will never be ready, so it is not a reason to keep one more.
        schedulable = [pod for pod in other_pods if pod.waiting_reason != "Unschedulable"]
        return (len(active_on_node) + len(schedulable)) // 2

    def _extend_deadline(self, now: float) -> None:
        self.ends_at = min(self.hard_deadline, now + self.wait_limit_s)

    def pod_changed(self, pod: Pod, now: float, *, gone: bool) -> None:
        """Record the state of another pod of the workload. Pods of other workloads are ignored."""
        is_other_replica = not self.covers(pod) and replicated_application(pod) == self.identity
        if self.other_pods is None or not is_other_replica:
            return
        if self.turns:
            self.turns.record(pod, is_gone=gone)
        self.other_pods.pop(pod.uid, None)  # if it is added again below, it moves to the end
        if gone or pod.deleting_since is not None or pod.finished:
            self.ready_other_uids.discard(pod.uid)
            return
        self.other_pods[pod.uid] = pod
        if not pod.ready:
            self.ready_other_uids.discard(pod.uid)
        elif pod.uid not in self.ready_other_uids:
            self.ready_other_uids.add(pod.uid)
            self._extend_deadline(now)  # another replacement has become ready

    def begin_wait(self, now: float) -> float:
        """Return when the current wait ends. It has been running since the drain began, or last made progress."""
        if self.turns:
            self.turns.update_delay(now)
        return self.wait_ends_at

    def on_wait_expired(self, now: float) -> None:
        """End the protection or, if only a pod has not come back, stop taking turns."""
        self.turns = None
        self.has_expired = now >= self.ends_at


@dataclass(frozen=True, slots=True)
class ReplacementWaits:
    """How long pods of workloads without a PDB wait for replacements."""

    replaceable_uids: Collection[str] = ()  # the pods that fit on another node
    wait_limit_s: float = 0.0  # how long a workload waits for its next ready replacement
    hard_deadline: float = math.inf  # when all workloads stop waiting, on the queue's clock; infinity for never
    evicted: Collection[str] = ()  # UIDs of the pods that are evicted from any node; the caller updates them
    strategies: Mapping[str, EvictionStrategy] = field(default_factory=dict)  # by the key of the pod
    started_wall: float = 0.0  # the wall-clock time at which the drain began


def workload_allowances(
    pods: Iterable[Pod], budgets: Collection[PdbAllowance], replacing: ReplacementWaits, now: float
) -> dict[str, WorkloadAllowance]:
    """Return an allowance for each workload that waits for replacements and that no PDB covers."""
    by_workload: dict[ApplicationKey, list[Pod]] = defaultdict(list)
    for pod in pods:
        identity = replicated_application(pod) if pod.uid in replacing.replaceable_uids else None
        if identity:
            by_workload[identity].append(pod)
    allowances = {}
    for identity, on_node in by_workload.items():
        if any(each.budget.covers(pod) for each in budgets for pod in on_node):
            continue
        strategy = replacing.strategies.get(on_node[0].key)
        allowance = WorkloadAllowance(
            identity,
            uids_to_evict=frozenset(pod.uid for pod in on_node),
            wait_limit_s=replacing.wait_limit_s,
            hard_deadline=replacing.hard_deadline,
            evicted_uids=replacing.evicted,
            ends_at=min(replacing.hard_deadline, now + replacing.wait_limit_s),
            turns=Turns(strategy, replacing.evicted) if strategy and strategy.takes_turns else None,
            started_wall=replacing.started_wall,
        )
        allowances[allowance.key] = allowance
    return allowances
