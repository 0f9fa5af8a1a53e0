"""Turn a forecast into findings, and those into the workload downtime that a confirmation announces. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from orchestrator.maintenance.drain.forecast.facts import ApplicationForecast, NodeForecast, Verdict
from orchestrator.maintenance.drain.forecast.output import refusal
from orchestrator.maintenance.drain.rules.params import AT_RISK
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names

APPLICATIONS_AT_RISK = Check(
    AT_RISK,
    Severity.FORBIDDEN,
    "a workload would block a drain or lose data; a warning once you have accepted it",
    also=(Severity.WARNING,),
    subject="NAMESPACE/NAME",
)
APPLICATIONS_UNKNOWN = Check("ApplicationsUnknown", Severity.WARNING, "there is no forecast for a workload")
APPLICATIONS_WAIT = Check("ApplicationsWait", Severity.WARNING, "a workload will delay a drain")
APPLICATIONS_DOWN = Check("ApplicationsDown", Severity.WARNING, "a workload will have downtime")
EMPTY_DIR_DATA = Check("EmptyDirData", Severity.WARNING, "a drain deletes what looks like data")
PENDING_REVISION = Check("PendingRevision", Severity.WARNING, "a drain starts a newer revision of a StatefulSet")
MANUAL_STEP = Check("ManualStep", Severity.WARNING, "somebody has to act after a pod restarts, such as unsealing Vault")
FORECAST_INCOMPLETE = Check("ForecastIncomplete", Severity.NOTE, "the forecast lacks [permissions](rbac.md)")

_RISK = "would block a drain or lose data"
#: The warnings: check, verdicts, what happens to the workloads, and the hint.
_WARNINGS = (
    (
        APPLICATIONS_AT_RISK,
        (Verdict.DATA_LOSS, Verdict.BLOCKED),
        _RISK,
        "you have accepted this with --accept or --force",
    ),
    (APPLICATIONS_UNKNOWN, (Verdict.UNKNOWN,), "may not be rescheduled", "watch them during the upgrade"),
    (APPLICATIONS_WAIT, (Verdict.DELAYED,), "will delay a drain", "make sure that --drain-timeout is long enough"),
    (APPLICATIONS_DOWN, (Verdict.DOWNTIME,), "will have downtime", "add replicas on other nodes, or warn their users"),
)


def forecast_findings(forecast: NodeForecast) -> Iterator[Finding]:
    """Report what the drains of a plan do to workloads."""
    if blocking := [each for each in forecast.applications if each.blocks_command]:
        _, remedy = refusal(forecast)
        yield _finding(APPLICATIONS_AT_RISK, Severity.FORBIDDEN, blocking, _RISK, remedy)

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
        yield EMPTY_DIR_DATA.finding(CLUSTER, text, remedy, workloads=tuple(each.name for each in losing_data))
    if outdated := [each for each in evicted if each.changes_revision]:
        yield _finding(
            PENDING_REVISION, Severity.WARNING, outdated, "restart with a newer pod template", "roll them out first"
        )
    for each in evicted:
        if each.manual_step:
            text = f"{each.name} needs a manual step after a restart"
            yield MANUAL_STEP.finding(CLUSTER, text, each.manual_step, workloads=(each.name,))
    for note in forecast.notes:
        remedy = f"to check your permissions: {suggest.orchestrator('doctor')}"
        yield FORECAST_INCOMPLETE.finding(CLUSTER, note, remedy)


def _finding(
    check: Check, severity: Severity, affected: Sequence[ApplicationForecast], what: str, remedy: str
) -> Finding:
    workloads = tuple(each.name for each in affected)
    text = f"workloads that {what}: {names(workloads)}"
    detail = "\n".join(f"{each.name}: {each.label}: {each.worst_impact.why}" for each in affected)
    return check.finding(CLUSTER, text, remedy, severity=severity, detail=detail, workloads=workloads)


def workload_downtime(findings: Sequence[Finding]) -> str:
    """Say which workloads go down, according to the findings."""
    if down := affected_workloads(findings, APPLICATIONS_DOWN.name, AT_RISK):
        return ", ".join(down)
    if unknown := affected_workloads(findings, APPLICATIONS_UNKNOWN.name):
        return f"possible for {names(unknown, max_names=3)}"
    if any(finding.check in (FORECAST_INCOMPLETE.name, "PodsRefused") for finding in findings):
        return "unknown"
    return "none expected"


def affected_workloads(findings: Iterable[Finding], *checks: str) -> list[str]:
    """Return the workloads that these checks have reported."""
    return [name for finding in findings if finding.check in checks for name in finding.workloads]
