"""Count how many pods may be evicted now, for each PDB and for each workload without one. Pure.

An account keeps that count. The eviction queue uses both kinds through the same methods. "Application" means workload.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from orchestrator.kube.workloads import ApplicationKey, replicated
from orchestrator.maintenance.drain.waits import POD_LIST, waiting_for_new_pod
from orchestrator.maintenance.drain_rules.budgets import explained

if TYPE_CHECKING:
    from orchestrator.kube.model import Budget, Pod

#: How often an eviction is tried although a PDB allows none: the watch may be broken, or its numbers stale.
PROBE_S = 5.0


@dataclass(slots=True)
class BudgetAccount:
    """What a PDB still allows. Evictions that its numbers do not show yet are subtracted.

    Source: policy/v1 `status.disruptedPods`: the server adds a pod there in the same write that decrements
    `disruptionsAllowed`; the controller removes the pod when it has seen the deletion.
    """

    budget: Budget
    granted_at: float = -math.inf  # the time of the last eviction
    in_flight: set[str] = field(default_factory=set)  # the names of evicted pods that its numbers do not show yet
    has_refused: bool = False  # the API server has refused an eviction since the last update
    probe_at: float | None = None  # when to try an eviction although it allows none

    @property
    def why(self) -> str:
        """Why no eviction is allowed."""
        if self.budget.allowed > 0 and not self.has_refused:
            return f"{explained(self.budget)}; evictions in progress use that up"
        return explained(self.budget)

    def has_room(self) -> bool:
        """Return whether another pod may be evicted."""
        return not self.has_refused and self.budget.allowed - len(self.in_flight) > 0

    def update(self, budget: Budget) -> None:
        """Record the new numbers."""
        self.budget = budget
        self.in_flight -= budget.disrupted
        self.has_refused = False
        self._cancel_probe_if_open()

    def uncount(self, pod: str) -> None:
        """Stop counting a pod, by name: its eviction was refused, or the pod is gone."""
        self.in_flight.discard(pod)
        self._cancel_probe_if_open()

    def next_attempt_at(self, now: float) -> float:
        """Return when to try an eviction although the PDB allows none."""
        if self.probe_at is None:
            self.probe_at = now + PROBE_S
        return self.probe_at

    def record_attempt(self, now: float) -> None:
        """Note that an eviction is tried now although the PDB allows none."""
        self.probe_at = now + PROBE_S

    def _cancel_probe_if_open(self) -> None:
        if self.has_room():
            self.probe_at = None


@dataclass(slots=True, eq=False)
class ApplicationAccount:
    """How many pods of a workload without a PDB may leave the node.

    With ready pods on other nodes, all may leave. Else as many stay ready as with a PDB of `maxUnavailable: 50%`,
    until replacements are ready. A single replica does not wait. Nobody asked for this protection, so it ends after
    `wait_limit_s` without another ready replacement, and at the latest at `latest_at`.
    """

    identity: ApplicationKey
    pods: frozenset[str]  # UIDs of the pods to evict
    wait_limit_s: float
    latest_at: float
    evicted: Collection[str]  # UIDs of the pods that are evicted from any node
    ends_at: float  # when the protection ends
    ready_on_node: set[str] = field(default_factory=set)  # UIDs of ready pods on the node that are not being evicted
    #: The other pods of the workload, by UID; None before the namespace was read.
    others: dict[str, Pod] | None = None
    ready: set[str] = field(default_factory=set)  # UIDs of the other pods that are ready
    needed: int = 0  # how many pods have to stay ready
    has_expired: bool = False  # the protection has ended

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
        if self.others is None:
            return POD_LIST
        return waiting_for_new_pod([self.identity.name], "the last one")

    @property
    def needs_replacements(self) -> bool:
        """Whether some pods have to wait for replacements."""
        return self.others is not None and self._ready_elsewhere() < self.needed

    @property
    def unready(self) -> tuple[Pod, ...]:
        """The other pods that are not ready."""
        return tuple(pod for uid, pod in (self.others or {}).items() if uid not in self.ready)

    @property
    def probe_at(self) -> float | None:
        """When the protection ends; None while another pod may leave."""
        return None if self.has_room() else self.ends_at

    def covers(self, pod: Pod) -> bool:
        """Return whether `pod` is one of the pods to evict."""
        return pod.uid in self.pods

    def has_room(self) -> bool:
        """Return whether another pod may be evicted."""
        if self.has_expired:
            return True
        if self.others is None:
            return False
        return len(self.ready_on_node) + self._ready_elsewhere() > self.needed

    def _ready_elsewhere(self) -> int:
        return len(self.ready.difference(self.evicted))

    def set_pods(self, pods: Iterable[Pod], now: float) -> None:
        """Record all `pods` of the namespace."""
        self.others = {}
        self.ready = set()
        on_node = 0
        for pod in pods:
            if pod.uid in self.pods and pod.deleting_since is None and not pod.finished:
                on_node += 1
            self.pod_changed(pod, now, gone=False)
        # A pod that fits on no node will never be ready, so it is not a reason to keep one more.
        schedulable_others = sum(pod.waiting_reason != "Unschedulable" for pod in self.others.values())
        half_of_replicas = (on_node + schedulable_others) // 2
        self.needed = 1 if self.ready else half_of_replicas  # one ready pod elsewhere lets all of this node's leave
        self.ends_at = min(self.latest_at, now + self.wait_limit_s)

    def pod_changed(self, pod: Pod, now: float, *, gone: bool) -> None:
        """Record the state of another pod of the workload. Pods of other workloads are ignored."""
        if self.others is None or pod.uid in self.pods or replicated(pod) != self.identity:
            return
        self.others.pop(pod.uid, None)
        if gone or pod.deleting_since is not None or pod.finished:
            self.ready.discard(pod.uid)
            return
        self.others[pod.uid] = pod
        if not pod.ready:
            self.ready.discard(pod.uid)
        elif pod.uid not in self.ready:
            self.ready.add(pod.uid)
            self.ends_at = min(self.latest_at, now + self.wait_limit_s)

    def next_attempt_at(self, now: float) -> float:
        """Return when the protection ends."""
        return self.ends_at

    def record_attempt(self, now: float) -> None:
        """End the protection."""
        self.has_expired = True


@dataclass(frozen=True, slots=True)
class Replacing:
    """How long pods of workloads without a PDB wait for replacements."""

    pods: Collection[str] = ()  # UIDs of the pods that fit on another node; only these can have replacements
    wait_limit_s: float = 0.0  # how long a workload waits for its next ready replacement
    ends_at: float = math.inf  # when all workloads stop waiting, on the queue's clock; infinity for never
    evicted: Collection[str] = ()  # UIDs of the pods that are evicted from any node; the caller updates them


def application_accounts(
    pods: Iterable[Pod], budgets: Iterable[BudgetAccount], replacing: Replacing, now: float
) -> dict[str, ApplicationAccount]:
    """Return an account for each workload that waits for replacements and that no PDB covers."""
    applications: dict[ApplicationKey, list[Pod]] = defaultdict(list)
    for pod in pods:
        if pod.uid in replacing.pods and (identity := replicated(pod)):  # None if no other pod can replace it
            applications[identity].append(pod)
    accounts = {}
    for identity, on_node in applications.items():
        if any(each.budget.covers(pod) for each in budgets for pod in on_node):
            continue
        account = ApplicationAccount(
            identity,
            pods=frozenset(pod.uid for pod in on_node),
            wait_limit_s=replacing.wait_limit_s,
            latest_at=replacing.ends_at,
            evicted=replacing.evicted,
            ends_at=min(replacing.ends_at, now + replacing.wait_limit_s),
        )
        accounts[account.key] = account
    return accounts
