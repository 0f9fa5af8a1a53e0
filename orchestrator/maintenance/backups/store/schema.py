"""Parts that the documents of `etcd list` and `resources list` share."""

from __future__ import annotations

from orchestrator.output.schema import Shape


class UnreadableShape(Shape):
    """A destination or a record that could not be read."""

    where: str  # The destination, or the file of the record there.
    why: str  # Why it could not be read.
