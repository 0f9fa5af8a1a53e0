"""What `node lost` adds to its result."""

from __future__ import annotations

from orchestrator.output.schema import Shape


class LostNodeShape(Shape):
    """What `node lost` leaves for you to handle."""

    unmanaged: list[str]  # The pods that no controller recreates, as `namespace/name`.
    etcd_member: str | None  # The node's etcd member, which still counts toward quorum. Null if it has none.
