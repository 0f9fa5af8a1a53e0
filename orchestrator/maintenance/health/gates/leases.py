"""Decide from their leases whether kubelets and leaders are alive."""

from __future__ import annotations

import math
import threading
from dataclasses import dataclass

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.clock import Clock
from orchestrator.kube.model import LeaseRenewal
from orchestrator.kube.permissions import LEADERS
from orchestrator.messages.text import elapsed

#: Two renewal intervals. Source: a kubelet renews its lease every 10 s; the node counts as lost after 40 s.
MAX_NODE_LEASE_AGE_S = 20.0
#: Source: leader election renews a lease every 2 s, and gives up after 10 s.
MAX_LEADER_LEASE_AGE_S = 10.0


@dataclass(slots=True)
class _StaleLease:
    """A lease whose renewTime was too far from the API server's time."""

    renew_time: float  # by the holder's clock; the other times are by this machine's
    seen_at: float  # when it last looked stale
    changed_at: float = -math.inf  # when `renew_time` was last seen to change
    has_recovered: bool = False  # it has looked fresh since `seen_at`

    def is_past_outage(self, now: float, max_age_s: float) -> bool:
        """Return whether the recovery has lasted. With a small skew, a lease looks stale before each renewal."""
        return self.has_recovered and now - self.seen_at > max_age_s


class LeaseTracker:
    """Tracks how long ago leases were renewed.

    If the holder's clock is skewed, renewTime is misleading. So a lease also counts as fresh if it was recently seen to
    change.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._stale: dict[str, _StaleLease] = {}
        self._mutex = threading.Lock()

    def observe_age_s(self, name: str, lease: LeaseRenewal | None, max_age_s: float) -> float:
        """Return the age of a lease by the API server's clock; infinite if there is no lease.

        If renewTime is more than `max_age_s` in the past or in the future, the holder is dead or its clock is skewed.
        Repeated calls tell which: the age is 0 if they saw renewTime change within the last `max_age_s`.
        """
        if lease is None:
            return math.inf
        apparent_age_s = abs(lease.age_s)  # the age is negative if the holder's clock is ahead
        now = self._clock.now()
        with self._mutex:
            if apparent_age_s <= max_age_s:
                if name in self._stale:
                    self._stale[name].has_recovered = True
                return max(0.0, lease.age_s)
            stale = _StaleLease(lease.at, seen_at=now)
            previous = self._stale.get(name)
            if previous and not previous.is_past_outage(now, max_age_s):
                stale.changed_at = previous.changed_at if lease.at == previous.renew_time else now
            self._stale[name] = stale
        changed_recently = now - stale.changed_at <= max_age_s
        return 0.0 if changed_recently else apparent_age_s


def node_problem(leases: LeaseTracker, reader: ClusterReader, name: str, version: str = "") -> str:
    """Return why the node is not Ready with this version of the kubelet, according to fresh reports; "" if it is."""
    node = reader.node(name)
    if not node.ready:
        return f"{name} is not Ready ({node.why_not_ready})"
    if version and node.kubelet_version != version:
        return f"{name} reports kubelet {node.kubelet_version}, not {version} yet"
    age_s = leases.observe_age_s(name, reader.kubelet_lease(name), MAX_NODE_LEASE_AGE_S)
    if age_s > MAX_NODE_LEASE_AGE_S:
        how_long = f"for {elapsed(age_s)}" if age_s < math.inf else "yet"
        return f"{name} has not renewed its lease {how_long}"
    return ""


def leader_problems(leases: LeaseTracker, reader: ClusterReader) -> list[str]:
    """Report stale leader Leases. Without leaders, nothing recreates pods or removes them from their Services."""
    # Seen: 55 requests of 3,026 went to deleted pods, in a drain that began before a controller manager was elected.
    # A missing Lease means that leader election is off. Source: k3s, `pkg/cluster/cluster.go`:
    # with SQLite, it has `--leader-elect=false`.
    renewals = {name: lease for name in LEADERS if (lease := reader.leader_lease(name))}
    problems = []
    for name, lease in renewals.items():
        age_s = leases.observe_age_s(name, lease, MAX_LEADER_LEASE_AGE_S)
        if age_s > MAX_LEADER_LEASE_AGE_S:
            problems.append(f"{name} has no leader: its lease is {elapsed(age_s)} old")
    return problems
