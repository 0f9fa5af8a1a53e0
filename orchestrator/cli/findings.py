"""Choose the findings that a run prints before it starts."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from orchestrator.maintenance.health.custom.preflight import FAILING, HEALTH_CHECK_UNAVAILABLE, STORAGE_DEGRADED
from orchestrator.maintenance.preflight import Finding, findings_text
from orchestrator.maintenance.runs.stored.earlier_runs import BROKEN_SINCE_EARLIER_RUN
from orchestrator.operations import App

#: The findings that mean that a health check did not pass before the run.
_NOT_PASSING = (FAILING.name, STORAGE_DEGRADED.name, HEALTH_CHECK_UNAVAILABLE.name, BROKEN_SINCE_EARLIER_RUN.name)


def findings_to_show(app: App, findings: Sequence[Finding], accepted: Collection[str]) -> str:
    """Return the findings as text. With `--quiet`, return only the failing health checks that the run ignores."""
    if app.settings.quiet:
        return findings_text([each for each in findings if each.check in _NOT_PASSING], accepted)
    return findings_text(findings, accepted, verbose=app.settings.verbose)
