"""The document of `play --fleet`."""

from __future__ import annotations

from orchestrator.output.schema import Document, Shape


class RolloutRow(Shape):
    """A cluster of a rollout."""

    name: str  # The name in the fleet file.
    stage: str  # The name of its stage.
    #: `pending`, `running`, `paused`, `stopped`, `refused`, `failed`, `finished`, `unhealthy` or `unproven`: see
    #: [fleets](../how-to/fleets.md).
    state: str
    why: str  # Why it failed, or what it waits for. May be empty.
    run: str  # The ID of its run, or `job/NAME`. Empty if it has none.
    version: str = ""  # The version of its API server after its run. Empty until then.
    samples: int = 0  # How often it was found healthy in its current soak.
    longest_gap_s: float = 0.0  # The longest time between two of these samples.
    soak_restarts: int = 0  # How often its soak has started over.


class RolloutResult(Document):
    """The result of `play --fleet`."""

    run: str | None  # The ID of the rollout's own run. Null in a dry run.
    outcome: str  # `finished`, `waiting`, `unhealthy`, `failed`, `stopped`, or `needed` in a dry run.
    clusters: list[RolloutRow]  # In the order of the stages.
    name: str = ""  # The rollout's name in `status`, for `hold`, `unhold` and `abandon`.
    #: More exact than `outcome`: `waiting` may be `approval` or `held`, `unhealthy` may be `unproven`, and `failed` may
    #: be `abandoned`.
    state: str = ""
