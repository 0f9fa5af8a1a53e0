"""The result of `doctor`, as text and as JSON."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from orchestrator import suggest
from orchestrator.commands.doctor import checks
from orchestrator.commands.doctor.checks import CheckResult, Level
from orchestrator.commands.doctor.schema import DoctorReport
from orchestrator.output.bodies import build
from orchestrator.output.text import count, wrapped

_LEVEL = 9


def doctor(findings: Sequence[CheckResult], *, verbose: bool = False) -> str:
    """Format the result of `doctor`. Without `verbose`, the commands that have all their permissions share a row."""
    rows = list(findings) if verbose else _with_one_row_for_granted(findings)
    width = max((len(_check_name(row)) for row in rows), default=0)
    lines = []
    for row in rows:
        lines += wrapped(f"{row.level.value:<{_LEVEL}}{_check_name(row):<{width}}  {row.evidence}", _LEVEL + width + 2)
        for hint in row.remedy.splitlines():
            lines += wrapped(f"{' ' * _LEVEL}hint: {hint}", _LEVEL + 2)
    levels = Counter(finding.level for finding in findings)
    totals = {
        Level.OK: f"{levels[Level.OK]} passed",
        Level.WARNING: count(levels[Level.WARNING], "warning"),
        Level.FAILED: f"{levels[Level.FAILED]} failed",
    }
    total = ", ".join(text for level, text in totals.items() if levels[level]) + "."
    return "\n".join([*lines, "", total, f"To check access to the nodes: {suggest.orchestrator('hosts check')}"])


def _with_one_row_for_granted(findings: Sequence[CheckResult]) -> list[CheckResult]:
    granted = [f for f in findings if f.check.startswith(checks.PERMISSIONS_PREFIX) and f.level is Level.OK]
    if len(granted) < 2:
        return list(findings)
    merged = CheckResult("permissions", Level.OK, f"granted for {len(granted)} commands")
    return [merged if finding is granted[0] else finding for finding in findings if finding not in granted[1:]]


def _check_name(finding: CheckResult) -> str:
    _, prefix, command = finding.check.partition(checks.PERMISSIONS_PREFIX)
    return prefix + checks.current_name(command) if prefix else finding.check


def doctor_report(findings: Sequence[CheckResult]) -> DoctorReport:
    """Return the document of `doctor`."""
    return build(DoctorReport, outcome=checks.worst(findings), findings=findings)
