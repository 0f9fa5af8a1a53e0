"""Why the API could not come back after a start: etcd has no quorum, or a certificate has expired."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from orchestrator.cluster.facts.services import ETCD
from orchestrator.commands.cluster.api_steps import skip_node_flags, start_command
from orchestrator.commands.cluster.expiry import first_expiry
from orchestrator.commands.cluster.survey import PowerSurvey
from orchestrator.maintenance.etcd.checks import ETCD_QUORUM
from orchestrator.maintenance.etcd.members import quorum
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.text import day

EXPIRED_CERTIFICATE = Check(
    "ExpiredCertificate",
    Severity.FORBIDDEN,
    "the API cannot come back after `cluster start`; the services start anyway, because a renewal needs them",
)


def check_quorum(survey: PowerSurvey, skipped_hosts: Sequence[str], warn: Callable[[str], None]) -> Iterator[Finding]:
    """Warn and yield a blocker if the API is down, and too few of the recorded etcd members would start."""
    if survey.api_error is None or survey.record is None:
        return
    members = [host.name for host in survey.record.hosts if host.has(ETCD)]
    skipped_members = [name for name in members if name in skipped_hosts]
    needed = quorum(len(members))
    available = len(members) - len(skipped_members)
    if not members or available >= needed:
        return
    restore = suggest.orchestrator("etcd restore last", *skip_node_flags(skipped_members))
    text = f"etcd needs {needed} of its {len(members)} members for a quorum, but has only {available}"
    warn(f"warning: {text}")
    yield ETCD_QUORUM.finding(
        CLUSTER,
        text,
        f"power on {names(skipped_members)}, then: {start_command()}\n"
        f"or restore the snapshot: {restore}\nthen: {start_command(skipped_hosts)}",
        severity=Severity.FORBIDDEN,
    )


def check_certificates(
    survey: PowerSurvey, skipped_hosts: Sequence[str], now: float, warn: Callable[[str], None]
) -> Iterator[Finding]:
    """Warn about an expired certificate. It is a blocker only if the API is down."""
    expiry = first_expiry(survey)
    if expiry is None or expiry.at >= now:
        return
    renew = suggest.orchestrator("certificates renew")
    warn(f"warning: {expiry.certificate} expired on {day(expiry.at)}. To renew it: {renew}")
    if survey.api_error is not None:
        remedy = f"renew them: {renew}\nthen: {start_command(skipped_hosts)}"
        yield EXPIRED_CERTIFICATE.finding(CLUSTER, "certificates have expired", remedy)
