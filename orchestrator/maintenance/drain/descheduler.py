"""A descheduler evicts pods from all cordoned nodes at once, without waiting for their replacements."""

from __future__ import annotations

from collections.abc import Callable

from orchestrator.cluster.protocols import ClusterReader


def has_descheduler(reader: ClusterReader, log: Callable[[str], None]) -> bool:
    """Return whether nodes must not be cordoned before their turn, and tell the user why."""
    # Source: descheduler, `RemovePodsViolatingNodeTaints`, which its chart enables: it does not skip cordoned nodes.
    found = reader.deschedulers()
    if found:
        log(f"Found the descheduler {found[0]}: each node is only cordoned when its drain starts.")
    return bool(found)
