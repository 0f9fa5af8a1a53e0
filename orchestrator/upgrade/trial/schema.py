"""A trial, as a part of the documents of `status` and `upgrade plan`."""

from __future__ import annotations

from orchestrator.output.schema import Shape


class TrialShape(Shape):
    """An upgrade on trial."""

    emulated: str  # The minor version like which the control planes behave, such as `1.36`.
    since: str | None  # When the trial began. Null if `--emulated-version` was set by hand.
