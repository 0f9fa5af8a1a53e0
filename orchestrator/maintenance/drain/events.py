"""What the parts of a drain report to its loop, which is the only one to change the `EvictionQueue`.

To avoid downtime, a drain may hold a pod back until its replacement is ready (`Released` or `Kept`), and take it out of
its Services before the eviction (`LeftServices`). Requests run in worker threads.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from orchestrator.kube.model import Pod
from orchestrator.kube.protocols import EvictionAnswer


@dataclass(frozen=True, slots=True)
class Released:
    """A pod that was held back may be evicted as soon as its PDB allows it."""

    pod: Pod
    has_waited: bool = False  # it has already waited for a replacement, and must not wait again


@dataclass(frozen=True, slots=True)
class Kept:
    """A pod stays on the node, because a replacement fails."""

    pod: Pod


@dataclass(frozen=True, slots=True)
class LeftServices:
    """A pod is out of its Services, and finishes its requests."""

    pod: Pod


@dataclass(frozen=True, slots=True)
class EvictionDue:
    """A pod's eviction has to be sent now."""

    pod: Pod


@dataclass(frozen=True, slots=True)
class Answered:
    """An attempt to evict a pod has succeeded, or has been refused."""

    pod: Pod
    answer: EvictionAnswer


@dataclass(frozen=True, slots=True)
class RequestCreated:
    """A pod has an EvictionRequest."""

    pod: Pod


@dataclass(frozen=True, slots=True)
class RequestPending:
    """A pod's EvictionRequest has not been fulfilled yet."""

    pod: Pod
    why: str


@dataclass(frozen=True, slots=True)
class NamespaceRead:
    """The pods of a namespace have been listed, to find the other replicas of its workloads without a PDB."""

    namespace: str
    pods: tuple[Pod, ...] | None  # None if the request failed


Event = Released | Kept | LeftServices | EvictionDue | Answered | RequestCreated | RequestPending | NamespaceRead
#: Passes an event to the loop. Call it only in the loop's thread; a worker returns its event instead.
Notify = Callable[[Event], None]
#: What a worker returns: an event, or a function that the loop calls in its own thread.
TaskResult = Event | Callable[[], None]
