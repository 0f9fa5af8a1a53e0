"""Phrases for what the pods of a drain are waiting for. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.messages.text import names

#: Progress shows the rest of a reason that starts like this as `Waiting for ... (41s of 5m)`.
WAITING_FOR = "waiting for "
WAITING_FOR_TURN = f"{WAITING_FOR}its turn"
WAITING_FOR_RESPONSE = f"{WAITING_FOR}the API server to respond"
WAITING_FOR_MOVES = f"{WAITING_FOR}other pods to move first"
WAITING_FOR_POD_LIST = f"{WAITING_FOR}the list of the workload's other pods"
#: Reasons that last only a moment, or follow from another one, and are not worth a line in a log.
PASSING = frozenset({WAITING_FOR_TURN, WAITING_FOR_RESPONSE, WAITING_FOR_MOVES, WAITING_FOR_POD_LIST})


def waiting_for_new_pod(workloads: Sequence[str], old_pod: str) -> str:
    """Describe a wait for replacements. `old_pod` is what is evicted afterwards, such as `the last one`."""
    if len(workloads) == 1:
        return f"{WAITING_FOR}a new {workloads[0]} pod to become Ready before evicting {old_pod}"
    return f"{WAITING_FOR}new pods of {names(workloads, 3)} to become Ready before evicting the old ones"
