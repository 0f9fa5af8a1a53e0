"""Why the API could not come back after a start: etcd has no quorum, or a certificate has expired."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from orchestrator.cluster.facts.services import ETCD
from orchestrator.commands.cluster.api_steps import skip_node_flags, start_command
from orchestrator.commands.cluster.expiry import first_expiry
from orchestrator.commands.cluster.facts import ClusterHost
from orchestrator.commands.cluster.survey import PowerSurvey
from orchestrator.engine.plan import Blocked
from orchestrator.maintenance.etcd.members import quorum
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.text import day


def check_quorum(survey: PowerSurvey, skipped_hosts: Sequence[str], warn: Callable[[str], None]) -> Blocked | None:
    """Warn and return a blocker if the API is down, and too few of the recorded etcd members would start."""
    if survey.api_error is None or survey.record is None:
        return None
    blocker = _lack_of_quorum(survey.record.hosts, skipped_hosts)
    if blocker:
        warn(f"warning: {blocker.why}")
    return blocker


def _lack_of_quorum(hosts: Sequence[ClusterHost], skipped_hosts: Sequence[str]) -> Blocked | None:
    """Return why etcd cannot work if these hosts stay off; None if it can."""
    members = [host.name for host in hosts if host.has(ETCD)]
    skipped_members = [name for name in members if name in skipped_hosts]
    needed = quorum(len(members))
    available = len(members) - len(skipped_members)
    if not members or available >= needed:
        return None
    restore = suggest.orchestrator("etcd restore last", *skip_node_flags(skipped_members))
    return Blocked(
        f"etcd needs {needed} of its {len(members)} members for a quorum, but has only {available}",
        f"power on {names(skipped_members)}, then: {start_command()}\n"
        f"or restore the snapshot: {restore}\nthen: {start_command(skipped_hosts)}",
    )


def check_certificates(
    survey: PowerSurvey, skipped_hosts: Sequence[str], now: float, warn: Callable[[str], None]
) -> Blocked | None:
    """Warn about an expired certificate. It is a blocker only if the API is down."""
    expiry = first_expiry(survey)
    if expiry is None or expiry.at >= now:
        return None
    renew = suggest.orchestrator("certificates renew")
    warn(f"warning: {expiry.certificate} expired on {day(expiry.at)}. To renew it: {renew}")
    if survey.api_error is None:
        return None
    return Blocked("certificates have expired", f"renew them: {renew}\nthen: {start_command(skipped_hosts)}")
