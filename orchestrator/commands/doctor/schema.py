"""The document of `doctor`."""

from __future__ import annotations

from orchestrator.output.schema import Document, Shape


class FindingShape(Shape):
    """The result of one check."""

    check: str  # What was checked, such as `clock` or `permissions: drain`.
    level: str  # `ok`; `warning`: it works, but needs a look; `failed`: commands fail until this is fixed.
    evidence: str  # What was found.
    remedy: str  # What to do. Empty if there is nothing to do.


class DoctorReport(Document):
    """The result of `doctor`."""

    outcome: str  # The worst level of all findings. With `failed`, the exit code is 20.
    findings: list[FindingShape]  # The checks, in the order in which commands depend on them.
