"""The result of `doctor`, as text and as JSON."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from orchestrator import suggest
from orchestrator.commands.doctor import checks
from orchestrator.commands.doctor.schema import DoctorReport, FindingShape
from orchestrator.maintenance.findings import Finding, Severity
from orchestrator.output.bodies import build
from orchestrator.output.text import count, wrapped

_LEVEL_WIDTH = 9
#: What `doctor` calls each severity, on the screen and in JSON.
LEVELS = {Severity.NOTE: "ok", Severity.WARNING: "warning", Severity.ERROR: "failed"}


def doctor(findings: Sequence[Finding], *, verbose: bool = False) -> str:
    """Format the result of `doctor`. Without `verbose`, the commands that have all their permissions share a row."""
    rows = list(findings) if verbose else _with_one_row_for_granted(findings)
    width = max((len(_check_name(row)) for row in rows), default=0)
    lines = []
    for row in rows:
        lines += wrapped(
            f"{LEVELS[row.severity]:<{_LEVEL_WIDTH}}{_check_name(row):<{width}}  {row.text}", _LEVEL_WIDTH + width + 2
        )
        for hint in row.remedy.splitlines():
            lines += wrapped(f"{' ' * _LEVEL_WIDTH}hint: {hint}", _LEVEL_WIDTH + 2)
    levels = Counter(finding.severity for finding in findings)
    totals = {
        Severity.NOTE: f"{levels[Severity.NOTE]} passed",
        Severity.WARNING: count(levels[Severity.WARNING], "warning"),
        Severity.ERROR: f"{levels[Severity.ERROR]} failed",
    }
    total = ", ".join(text for level, text in totals.items() if levels[level]) + "."
    return "\n".join([*lines, "", total, f"To check access to the nodes: {suggest.orchestrator('hosts check')}"])


def _with_one_row_for_granted(findings: Sequence[Finding]) -> list[Finding]:
    granted = [f for f in findings if f.check.startswith(checks.PERMISSIONS_PREFIX) and f.severity is Severity.NOTE]
    if len(granted) < 2:
        return list(findings)
    merged = checks.passed("permissions", f"granted for {len(granted)} commands")
    return [merged if finding is granted[0] else finding for finding in findings if finding not in granted[1:]]


def _check_name(finding: Finding) -> str:
    _, prefix, command = finding.check.partition(checks.PERMISSIONS_PREFIX)
    return prefix + checks.current_name(command) if prefix else finding.check


def doctor_report(findings: Sequence[Finding]) -> DoctorReport:
    """Return the document of `doctor`."""
    rows = [FindingShape(each.check, LEVELS[each.severity], each.text, each.remedy) for each in findings]
    return build(DoctorReport, outcome=LEVELS[checks.worst(findings)], findings=rows)
