"""The part of the document of `upgrade plan` that `--try-data` fills."""

from __future__ import annotations

from orchestrator.output.schema import Shape


class ObjectProblem(Shape):
    """A problem that an API server reports for a stored object."""

    check: str  # The finding that it belongs to, such as `DataUnreadable`.
    kind: str  # Such as `Secret`, or `widgets.example.com` for a custom resource.
    namespace: str  # Empty for a cluster-scoped object.
    name: str  # The object's name.
    key: str  # The object's key in etcd.
    field: str  # Such as `spec.replicas`. Empty if the server reports no field.
    message: str  # The server's message. For a Secret, quoted values are removed.


class TriedData(Shape):
    """The result of the data check for one version."""

    version: str  # The version of the API server.
    node: str  # The control plane node that ran the check.
    objects: int  # The number of objects in the copy. 0 if the check could not run.
    failure: str  # Why the check could not run. Empty if it ran.
    problems: list[ObjectProblem]  # Excludes problems already reported for an earlier version of the upgrade.
