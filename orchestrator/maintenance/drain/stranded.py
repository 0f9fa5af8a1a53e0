"""Find the workloads that a run has taken down, and that stay down until their nodes are uncordoned."""

from __future__ import annotations

from typing import TYPE_CHECKING

from orchestrator.engine.plan import read_facts
from orchestrator.maintenance.drain.expectations import Expectations
from orchestrator.maintenance.drain.interruption import ready_pods

if TYPE_CHECKING:
    from orchestrator.engine.plan import History
    from orchestrator.kube.protocols import KubeReader


def stranded_workloads(reader: KubeReader, history: History) -> list[str]:
    """Return the workloads for which a drain of the run had no other node, and that have no Ready pod now."""
    records = tuple(history.values())  # other lanes add to it
    # Only the facts of drain steps have this field.
    drains = (read_facts(facts, Expectations) for facts in records if "without_room" in facts)
    workloads = sorted({name for drain in drains for name in drain.without_room})
    return [name for name, ready in ready_pods(reader, workloads).items() if not ready]
