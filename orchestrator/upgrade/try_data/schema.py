"""The part of the document of `upgrade plan` that `--try-data` fills."""

from __future__ import annotations

from orchestrator.output.schema import Shape


class ObjectProblem(Shape):
    """One thing that an API server has against a stored object."""

    check: str  # The finding that counts it, such as `DataUnreadable`.
    kind: str  # Such as `Secret`, or `widgets.example.com` for a custom resource.
    namespace: str  # Empty without one.
    name: str  # The object's name.
    key: str  # The object's key in etcd.
    field: str  # Such as `spec.replicas`. Empty if the server names no field.
    message: str  # What the server says. For a Secret, without anything that it quotes.


class TriedData(Shape):
    """What the API server of one version made of a copy of the data."""

    version: str  # The version of the API server.
    node: str  # The control plane that had the copy.
    objects: int  # The number of objects in the copy. 0 if the data could not be tried.
    failure: str  # Why the data could not be tried. Empty if they were.
    problems: list[ObjectProblem]  # Without those that an earlier version of the upgrade has, too.
