"""Preflight checks of what the drains will do to workloads, according to the forecast. Pure.

The forecast predicts each drain of the plan. It gives each affected pod an impact with a verdict, such as DOWNTIME, and
groups the impacts by workload, which it calls an application.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from orchestrator import suggest
from orchestrator.commands.upgrade.preflight.facts import Situation
from orchestrator.maintenance.drain_rules.params import AT_RISK
from orchestrator.maintenance.findings import CLUSTER, Finding, Severity
from orchestrator.maintenance.forecast.facts import ApplicationForecast, NodeForecast, PodImpact, Verdict
from orchestrator.maintenance.forecast.output import refusal
from orchestrator.text import names

_RISK = "would block a drain or lose data"
#: The warnings: check, verdicts, what happens to the workloads, and the hint.
_WARNINGS = (
    (AT_RISK, (Verdict.DATA_LOSS, Verdict.BLOCKED), _RISK, "you have accepted this with --accept or --force"),
    ("ApplicationsUnknown", (Verdict.UNKNOWN,), "may not be rescheduled", "watch them during the upgrade"),
    ("ApplicationsWait", (Verdict.DELAYED,), "will delay a drain", "make sure that --drain-timeout is long enough"),
    ("ApplicationsDown", (Verdict.DOWNTIME,), "will have downtime", "add replicas on other nodes, or warn their users"),
)


def applications(situation: Situation) -> Iterator[Finding]:
    """Find workloads that block the upgrade, delay it, or will have downtime."""
    return forecast_findings(situation.forecast)


def forecast_findings(forecast: NodeForecast) -> Iterator[Finding]:
    """Report what the drains of an upgrade or a rollback do to workloads."""
    if blocking := [each for each in forecast.applications if each.blocks_command]:
        _, remedy = refusal(forecast)
        yield _finding(AT_RISK, Severity.FORBIDDEN, blocking, _RISK, remedy)

    # This includes workloads that still need --delete-emptydir-data: the finding PodsRefused reports the missing flag.
    evicted = [each for each in forecast.applications if not each.blocks_command and each.is_evictable]
    # A mild verdict needs no warning: the workload is only degraded, or its delay is expected.
    harmed = [each for each in evicted if not each.worst_impact.has_mild_verdict]
    for check, verdicts, what, remedy in _WARNINGS:
        if affected := [each for each in harmed if each.worst_impact.verdict in verdicts]:
            yield _finding(check, Severity.WARNING, affected, what, remedy)

    if losing_data := [each for each in forecast.applications if each.data_paths]:
        listed = ", ".join(f"{each.name} ({', '.join(each.data_paths)})" for each in losing_data)
        text = f"a drain deletes the data of {listed}"
        remedy = "back it up, or move it to a PersistentVolume"
        yield Finding(
            "EmptyDirData", Severity.WARNING, CLUSTER, text, remedy, workloads=tuple(each.name for each in losing_data)
        )
    if outdated := [each for each in evicted if each.changes_revision]:
        yield _finding(
            "PendingRevision", Severity.WARNING, outdated, "restart with a newer pod template", "roll them out first"
        )
    for each in evicted:
        if each.manual_step:
            text = f"{each.name} needs a manual step after a restart"
            yield Finding("ManualStep", Severity.WARNING, CLUSTER, text, each.manual_step, workloads=(each.name,))
    for note in forecast.notes:
        remedy = f"to check your permissions: {suggest.orchestrator('doctor')}"
        yield Finding("ForecastIncomplete", Severity.NOTE, CLUSTER, note, remedy)


def _finding(
    check: str, severity: Severity, affected: Sequence[ApplicationForecast], what: str, remedy: str
) -> Finding:
    workloads = tuple(each.name for each in affected)
    text = f"workloads that {what}: {names(workloads)}"
    detail = "\n".join(f"{each.name}: {each.label}: {each.worst_impact.why}" for each in affected)
    return Finding(check, severity, CLUSTER, text, remedy, detail, workloads)


def spare_capacity(situation: Situation) -> Iterator[Finding]:
    """Find pods that cannot be scheduled elsewhere while their node is drained."""
    if situation.at_once:
        return  # with all workers drained together, nearly all pods are pending, as expected
    pending: defaultdict[str, list[PodImpact]] = defaultdict(list)
    for application in situation.forecast.applications:
        for impact in application.impacts:
            if _has_no_place(impact):
                pending[impact.node].append(impact)
    for node, impacts in pending.items():
        if stuck := [impact for impact in impacts if not impact.insufficient_resources]:
            text = f"{_pod_count(stuck)} cannot run on any other node: {names(sorted(impact.name for impact in stuck))}"
            remedy = "add a node, or use --strategy all-at-once and expect downtime while this node is upgraded"
            yield Finding("NowhereToGo", Severity.WARNING, node, text, remedy)
        if lacking_resources := [impact for impact in impacts if impact.insufficient_resources]:
            listed = sorted(
                f"{impact.name} ({', '.join(impact.insufficient_resources)})" for impact in lacking_resources
            )
            text = f"{_pod_count(lacking_resources)} will not fit on any other node: {names(listed)}"
            remedy = "add a node, lower their resource requests, or reduce --max-unavailable"
            yield Finding("NoRoom", Severity.WARNING, node, text, remedy, "\n".join(listed))


def _has_no_place(impact: PodImpact) -> bool:
    """Return whether to report that the replacement of an evicted pod would stay Pending."""
    stays_pending = bool(impact.pending) and impact.verdict is not Verdict.STAYS
    nodes_lack_resources = bool(impact.insufficient_resources)  # such as CPU; NoRoom lists every pod that does not fit
    return stays_pending and (nodes_lack_resources or not impact.has_mild_verdict)


def _pod_count(impacts: Sequence[PodImpact]) -> str:
    is_estimate = any(impact.verdict is Verdict.UNKNOWN for impact in impacts)
    return f"up to {len(impacts)} of its pods" if is_estimate else f"{len(impacts)} of its pods"


#: The checks of this module, for `all_checks`.
CHECKS = (applications, spare_capacity)
