"""Find the workloads that a run has taken down, and that stay down until their nodes are uncordoned.

This happens if no other node can run their pods. Each drain step lists such workloads in its facts, as `without_room`.
They may explain why another workload's new pod crashes: it may need one of them.
"""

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
    facts_of_steps = tuple(history.values())  # a copy, because the threads of other nodes add to it
    # Only the facts of drain steps have this field.
    drains = (read_facts(facts, Expectations) for facts in facts_of_steps if "without_room" in facts)
    workloads = sorted({name for drain in drains for name in drain.without_room})
    return [name for name, ready_count in ready_pods(reader, workloads).items() if ready_count == 0]
