"""What `cluster stop` and `cluster start` add to their results."""

from __future__ import annotations

from orchestrator.output.schema import Shape


class PowerApplicationShape(Shape):
    """An application of a cluster that was stopped or started."""

    namespace: str  # Its namespace.
    kind: str  # The kind of its controller, or `Pod`.
    name: str  # Its name.
    stage: str | None  # `clients`, `stateful`, `databases`, `storage` or `system`. Null if no stop was recorded.
    stays: str | None  # Why its pods are stopped in place. Null if they are deleted.
    ready_before: int  # Its ready pods before the stop; without a record of a stop, its desired replicas.
    ready: int | None  # Its ready pods after the start. Null for a stop.
