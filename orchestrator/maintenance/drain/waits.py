"""What the pods of a drain can be waiting for. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum

from orchestrator.messages.text import names


class WaitKind(StrEnum):
    """The kinds of causes. Events and reports contain these values, so they never change."""

    PDB = "pdb"
    REPLACEMENT = "replacement"  # a workload without a PDB has no Ready pod to spare
    MOVE = "move"  # the pods serve until their own replacements are Ready
    SURGE = "surge"
    CONNECTIONS = "connections"
    RESPONSE = "response"  # their evictions have been sent
    RETRY = "retry"  # their evictions were refused for another reason, or their EvictionRequests are pending
    TERMINATION = "termination"  # they still run after their grace period
    TURN = "turn"  # they wait for other pods of the drain, which have their own causes


#: Progress shows the rest of a reason that starts like this as `Waiting for ... (41s of 5m)`.
WAITING_FOR = "waiting for "
WAITING_FOR_TURN = f"{WAITING_FOR}its turn"
WAITING_FOR_RESPONSE = f"{WAITING_FOR}the API server to respond"
WAITING_FOR_MOVES = f"{WAITING_FOR}other pods to move first"
WAITING_FOR_POD_LIST = f"{WAITING_FOR}the list of the workload's other pods"


def waiting_for_new_pod(workloads: Sequence[str], old_pod: str) -> str:
    """Describe a wait for replacements. `old_pod` is what is evicted afterwards, such as `the last one`."""
    if len(workloads) == 1:
        return f"{WAITING_FOR}a new {workloads[0]} pod to become Ready before evicting {old_pod}"
    return f"{WAITING_FOR}new pods of {names(workloads, 3)} to become Ready before evicting the old ones"
