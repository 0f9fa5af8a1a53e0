"""Turn the first results of health checks into findings, and into the checks that the run waits for. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from orchestrator.maintenance.health.custom.alerts import proxied_service
from orchestrator.maintenance.health.custom.model import CheckResult, HealthCheck
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity

STORAGE_DEGRADED = Check(
    "StorageDegraded",
    Severity.ERROR,
    "a [storage check](../how-to/health-checks.md) already fails; a warning if no node is drained",
    also=(Severity.WARNING,),
)
HEALTH_CHECK_UNAVAILABLE = Check(
    "HealthCheckUnavailable",
    Severity.ERROR,
    "one of your health checks cannot be run, or "
    "[refers to something that does not exist](../how-to/health-checks.md#checks-that-could-never-pass-or-fail)",
    also=(Severity.WARNING,),
)
FAILING = Check("HealthCheckFailing", Severity.WARNING, "one of your health checks already fails")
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
            yield HEALTH_CHECK_UNAVAILABLE.finding(CLUSTER, text, remedy)
        elif result.problems and check.storage:
            text = f"storage is not healthy, so taking a node down may lose data. {check.name}: {result.failure}"
            remedy = "wait until it has recovered; if you accept this, the run only waits for new problems"
            yield STORAGE_DEGRADED.finding(CLUSTER, text, remedy)
        elif result.problems:
            text = f"health check {check.name} already fails, so the run does not wait for this: {result.failure}"
            yield FAILING.finding(CLUSTER, text, "")
