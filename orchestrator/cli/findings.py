"""Choose the findings that a run prints before it starts."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from orchestrator.maintenance.health.custom.preflight import NOT_PASSING
from orchestrator.maintenance.preflight import Finding, findings_text
from orchestrator.operations import App


def findings_to_show(app: App, findings: Sequence[Finding], accepted: Collection[str]) -> str:
    """Return the findings as text. With `--quiet`, return only the failing health checks that the run ignores."""
    if app.settings.quiet:
        return findings_text([each for each in findings if each.check in NOT_PASSING], accepted)
    return findings_text(findings, accepted, verbose=app.settings.verbose)
