"""Find the pods that no controller would recreate."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cluster.connection import Connection
from orchestrator.maintenance.drain.rules.unmanaged import UnmanagedResult, unmanaged


def unmanaged_pods(app: Connection, nodes: Sequence[str]) -> UnmanagedResult:
    """Find the pods on `nodes`, or on all nodes, that no controller would replace."""
    reader = app.read_client
    pods = tuple(p for n in nodes for p in reader.pods_on(n).pods) if nodes else reader.pods()
    budgets = reader.budgets()
    workloads = reader.workloads()
    return UnmanagedResult(tuple(nodes), len(pods), unmanaged(pods, workloads, budgets, now=app.clock.wall()))
