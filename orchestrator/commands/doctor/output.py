"""The result of `doctor`, as text and as JSON."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from orchestrator.commands.doctor import checks
from orchestrator.commands.doctor.schema import DoctorReport, FindingShape
from orchestrator.maintenance.preflight import Finding, Severity
from orchestrator.messages import suggest
from orchestrator.output.bodies import build
from orchestrator.output.text import count, wrap_to_terminal

_LEVEL_WIDTH = 9
#: What `doctor` calls each severity, on the screen and in JSON.
LEVELS = {Severity.NOTE: "ok", Severity.WARNING: "warning", Severity.ERROR: "failed"}


def doctor(findings: Sequence[Finding], *, verbose: bool = False) -> str:
    """Format the result of `doctor`. Without `verbose`, the commands that have all their permissions share a row."""
    rows = list(findings) if verbose else _with_one_row_for_granted(findings)
    width = max((len(_check_name(row)) for row in rows), default=0)
    lines = []
    for row in rows:
        prefix = LEVELS[row.severity].ljust(_LEVEL_WIDTH) + _check_name(row).ljust(width + 2)
        lines += wrap_to_terminal(prefix + row.text, len(prefix))
        for hint in row.remedy.splitlines():
            lines += wrap_to_terminal(f"{' ' * _LEVEL_WIDTH}hint: {hint}", _LEVEL_WIDTH + 2)
    lines += ["", _summary(rows), f"To check access to the nodes: {suggest.orchestrator('hosts check')}"]
    return "\n".join(lines)


def _summary(findings: Sequence[Finding]) -> str:
    """Count the findings, as in `12 passed, 1 warning`."""
    counts = Counter(finding.severity for finding in findings)
    parts = {
        Severity.NOTE: f"{counts[Severity.NOTE]} passed",
        Severity.WARNING: count(counts[Severity.WARNING], "warning"),
        Severity.ERROR: f"{counts[Severity.ERROR]} failed",
    }
    return ", ".join(text for severity, text in parts.items() if counts[severity]) + "."


def _with_one_row_for_granted(findings: Sequence[Finding]) -> list[Finding]:
    granted = [f for f in findings if f.check.startswith(checks.PERMISSIONS_PREFIX) and f.severity is Severity.NOTE]
    if len(granted) < 2:
        return list(findings)
    merged = checks.passed("permissions", f"granted for {len(granted)} commands")
    rows = [finding for finding in findings if finding not in granted]
    rows.insert(findings.index(granted[0]), merged)
    return rows


def _check_name(finding: Finding) -> str:
    """Return the name for the screen. Unlike JSON, it has the current name of a command that was renamed."""
    if not finding.check.startswith(checks.PERMISSIONS_PREFIX):
        return finding.check
    command = finding.check.removeprefix(checks.PERMISSIONS_PREFIX)
    return checks.PERMISSIONS_PREFIX + checks.current_name(command)


def doctor_report(findings: Sequence[Finding]) -> DoctorReport:
    """Return the document of `doctor`."""
    rows = [FindingShape(each.check, LEVELS[each.severity], each.text, each.remedy) for each in findings]
    return build(DoctorReport, outcome=LEVELS[checks.worst(findings)], findings=rows)
