"""What `resources restore` adds to its result."""

from __future__ import annotations

from orchestrator.output.schema import Shape


class RestoredObject(Shape):
    """The result for an object in `resources restore`."""

    name: str  # Resource, namespace and name, such as `deployments.apps shop/web`.
    #: `created`, `updated`, `recreated`, `existing` (it existed and was left unchanged), `owned` (it has its owner
    #: again), `left out` or `failed`.
    outcome: str
    why: str  # Why it failed or was left out, else empty.
