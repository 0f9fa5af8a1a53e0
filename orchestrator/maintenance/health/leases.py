"""Decide from their leases whether kubelets and leaders are alive."""

from __future__ import annotations

import math
import threading

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.clock import Clock
from orchestrator.kube.model import LeaseRenewal
from orchestrator.text import elapsed

#: Source: a kubelet renews its lease every 10 s; the node counts as lost after 40 s.
NODE_LEASE_S = 20.0
#: Source: leader election renews a lease every 2 s, and gives up after 10 s.
LEADER_LEASE_S = 10.0


class LeaseAge:
    """How long ago leases were renewed, by the clock of the API server.

    The clock of a lease's holder may be wrong: then a lease that was seen to change is fresh. The clock of this machine
    does not matter.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._seen: dict[str, tuple[float, float]] = {}  # lease -> its renewal time, and when that was seen to change
        self._mutex = threading.Lock()

    def observe_age_s(self, name: str, lease: LeaseRenewal | None, fresh_s: float) -> float:
        """Return the age of a lease; infinite without one, 0 if its clock is wrong and it changed within `fresh_s`."""
        if lease is None:
            return math.inf
        if abs(lease.age_s) <= fresh_s:
            return max(0.0, lease.age_s)
        now = self._clock.now()
        with self._mutex:
            last_renewal, changed_at = self._seen.get(name, (lease.at, -math.inf))  # at first, no change was seen
            if lease.at != last_renewal:
                changed_at = now
            self._seen[name] = (lease.at, changed_at)
        return 0.0 if now - changed_at <= fresh_s else abs(lease.age_s)


def node_problem(leases: LeaseAge, reader: ClusterReader, name: str, version: str = "") -> str:
    """Return why the node is not Ready with this version of the kubelet, according to fresh reports; "" if it is."""
    node = reader.node(name)
    if not node.ready:
        return f"{name} is not Ready ({node.why_not_ready})"
    if version and node.kubelet_version != version:
        return f"{name} reports kubelet {node.kubelet_version}, not {version} yet"
    age_s = leases.observe_age_s(name, reader.kubelet_lease(name), NODE_LEASE_S)
    if age_s > NODE_LEASE_S:
        how_long = f"for {elapsed(age_s)}" if age_s < math.inf else "yet"
        return f"{name} has not renewed its lease {how_long}"
    return ""
