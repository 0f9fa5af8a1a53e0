"""Turn the first results of health checks into findings, and into the checks that the run waits for. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from orchestrator.maintenance.health.custom.alerts import proxied_service
from orchestrator.maintenance.health.custom.model import CheckResult, HealthCheck
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity

STORAGE_DEGRADED = "StorageDegraded"
HEALTH_CHECK_UNAVAILABLE = "HealthCheckUnavailable"
FAILING = "HealthCheckFailing"
BROKEN_SINCE_EARLIER_RUN = "BrokenSinceEarlierRun"
#: The findings that mean that a health check did not pass before the run.
NOT_PASSING = (FAILING, STORAGE_DEGRADED, HEALTH_CHECK_UNAVAILABLE, BROKEN_SINCE_EARLIER_RUN)
#: Source: kube-prometheus, `alertmanager-networkPolicy.yaml`: only Prometheus may connect to the web port.
_POLICY_HINT = "if a NetworkPolicy blocks the API server, as kube-prometheus's does, allow it or use Alertmanager's URL"


def required_checks(results: Iterable[CheckResult]) -> tuple[HealthCheck, ...]:
    """Return the checks for the run, with their current problems marked as known so that it does not wait for them.

    A check that cannot be run is left out: the user has to pass its finding to `--accept`.
    """
    usable = (result for result in results if not result.error)
    return tuple(
        msgspec.structs.replace(
            result.check,
            preexisting_subjects=(*result.problems, *result.transient_problems),
            preexisting_counts=tuple(result.severity_counts.items()),
            needs_watchdog=result.has_watchdog,  # if this always-firing alert stops, Prometheus may be down
        )
        for result in usable
    )


def findings(results: Iterable[CheckResult]) -> Iterator[Finding]:
    """Report the checks that do not pass before the run."""
    for result in results:
        check = result.check
        if result.error:
            text = f"health check {check.name} cannot be run: {result.error}"
            remedy = f"fix that, or the check ({check.source}); if you accept this, the run skips the check"
            if proxied_service(check.alertmanager):  # an Alertmanager that is reached through the API server
                remedy += f"\n{_POLICY_HINT}"
            yield Finding(HEALTH_CHECK_UNAVAILABLE, Severity.ERROR, CLUSTER, text, remedy)
        elif result.problems and check.storage:
            text = f"storage is not healthy, so taking a node down may lose data. {check.name}: {result.failure}"
            remedy = "wait until it has recovered; if you accept this, the run only waits for new problems"
            yield Finding(STORAGE_DEGRADED, Severity.ERROR, CLUSTER, text, remedy)
        elif result.problems:
            text = f"health check {check.name} already fails, so the run does not wait for this: {result.failure}"
            yield Finding(FAILING, Severity.WARNING, CLUSTER, text, "")
