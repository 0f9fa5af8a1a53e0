"""Certificates that have expired, or may expire while the cluster is stopped."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from orchestrator.commands.cluster.survey import PowerSurvey
from orchestrator.messages import suggest
from orchestrator.output.text import day, short_duration

#: A stop warns about certificates that expire within this time.
EXPIRY_WARNING_S = 30 * 86400.0


@dataclass(frozen=True, slots=True, order=True)
class ExpiringFile:
    """A certificate, ordered by when it expires."""

    at: float
    certificate: str  # `FILE on HOST`


def first_expiry(survey: PowerSurvey) -> ExpiringFile | None:
    """Return when the first certificate expires, and which one that is."""
    expiries = []
    for host, facts in survey.facts_by_host.items():
        expiries += [ExpiringFile(at, f"{file} on {host}") for file, at in facts.certificates.items()]
    return min(expiries, default=None)


def certificate_warnings(survey: PowerSurvey, now: float) -> Iterator[str]:
    """Yield a warning before a stop if a certificate has expired, or expires soon."""
    expiry = first_expiry(survey)
    if expiry and expiry.at < now + EXPIRY_WARNING_S:
        when = (
            f"expires on {day(expiry.at)}, in {short_duration(expiry.at - now)}" if expiry.at > now else "has expired"
        )
        renew = suggest.orchestrator("certificates renew")
        yield f"{expiry.certificate} {when}, and the cluster cannot start with it expired. To renew it first: {renew}"
