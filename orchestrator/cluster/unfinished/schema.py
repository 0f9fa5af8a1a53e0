"""A trial, as part of the documents of `status` and `upgrade plan`."""

from __future__ import annotations

from orchestrator.output.schema import Shape


class TrialShape(Shape):
    """A trial upgrade in progress."""

    emulated: str  # The minor version that the control plane emulates, such as `1.36`.
    since: str | None  # When the trial started. Null if `--emulated-version` was set manually.
