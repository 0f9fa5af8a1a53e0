"""The document of `play --fleet`."""

from __future__ import annotations

from orchestrator.output.schema import Document, Shape


class RolloutRow(Shape):
    """A cluster of a rollout."""

    name: str  # The name in the fleet file.
    stage: str  # The name of its stage.
    #: `pending`, `running`, `paused`, `stopped`, `refused`, `failed`, `finished` or `unhealthy`: see
    #: [fleets](../how-to/fleets.md).
    state: str
    why: str  # Why it failed, or what it waits for. May be empty.
    run: str  # The ID of its run, or `job/NAME`. Empty if it has none.


class RolloutResult(Document):
    """The result of `play --fleet`."""

    run: str | None  # The ID of the rollout's own run. Null in a dry run.
    outcome: str  # `finished`, `waiting`, `unhealthy`, `failed`, `stopped`, or `needed` in a dry run.
    clusters: list[RolloutRow]  # In the order of the stages.
