"""The report after a restore, as text and as JSON: what changed, what needs attention, and what to do next."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from orchestrator.maintenance.backups.format.diff import BACK, DIFFERENT, LOST, RestoreDiff
from orchestrator.maintenance.preflight import Finding
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed, names, paragraphs, size
from orchestrator.output.bodies import build
from orchestrator.output.run_result import OldDataShape, RestoreGroupShape, RestoreReportShape
from orchestrator.output.text import bullets, columns, count, wrap_to_terminal

#: Headings of the three lists of objects, by their fate in the restore.
HEADINGS = {
    LOST: "DELETED (created after the snapshot)",
    BACK: "RECREATED (deleted after the snapshot)",
    DIFFERENT: "REVERTED (changed after the snapshot)",
}
MAX_ROWS = 20  # in a list
MAX_NAMES = 3  # in a row
#: Stands for the private key in a command. The settings only have public keys.
KEY_FILE = "KEY_FILE"


def report(
    run: str,
    snapshot: str,
    changes: RestoreDiff,
    diff: str,
    findings: Iterable[Finding],
    old_data: Iterable[OldDataShape],
) -> RestoreReportShape:
    """Build the report of a restore. `diff` is the command that shows every difference; "" if there is none."""
    return build(
        RestoreReportShape,
        changes,
        snapshot=snapshot,
        backup_name=changes.before or None,
        before_revision=changes.before_revision or None,
        lost=changes.total(LOST),
        back=changes.total(BACK),
        different=changes.total(DIFFERENT),
        groups=[build(RestoreGroupShape, g, fate=g.outcome, namespace=g.namespace or None) for g in changes.groups],
        diff=diff,
        findings=tuple(findings),
        old_data=tuple(old_data),
        cleanup_command=str(suggest.orchestrator("etcd cleanup", run)),
        undo_command=str(suggest.orchestrator("undo", run)),
    )


def text(report: RestoreReportShape, *, took_s: float | None = None) -> str:
    """Format the report for people. The result comes last, so that it stays on the screen."""
    return paragraphs(*_changes(report), _findings(report), _result(report, took_s))


def _changes(report: RestoreReportShape) -> Iterator[list[str]]:
    """Yield the paragraphs about the objects that the restore changed."""
    if why_unknown := report.unknown:
        yield wrap_to_terminal(f"Cannot list what the restore changed: {why_unknown}.", 2)
        return
    for fate, heading in HEADINGS.items():
        if groups := [group for group in report.groups if group.fate == fate]:
            yield [heading, *_table(groups)]
    yield _notes_on_changes(report)


def _table(groups: list[RestoreGroupShape]) -> Iterator[str]:
    rows = [
        (group.kind, group.namespace or "-", str(group.objects), names(group.names, MAX_NAMES, group.objects))
        for group in groups[:MAX_ROWS]
    ]
    yield from columns(("KIND", "NAMESPACE", "COUNT", "NAMES"), rows)
    if len(groups) > MAX_ROWS:
        yield f"... and {len(groups) - MAX_ROWS} more rows"


def _notes_on_changes(report: RestoreReportShape) -> list[str]:
    lines = [] if report.groups else ["The restore changed no objects, apart from routine updates."]
    if report.routine:
        lines.append(f"Not shown: {count(report.routine, 'routine update')} (Leases, Events, node and pod status).")
    if diff_command := report.diff:
        lines.append(f"All changes: {diff_command} --all")
    if f"-i {KEY_FILE}" in report.diff:
        lines.append(f"  Replace {KEY_FILE} with the private key of one of your backup.recipients.")
    return lines


def _findings(report: RestoreReportShape) -> list[str]:
    lines = ["ATTENTION"] if report.findings else []
    for finding in report.findings:
        lines += [*bullets([finding.text]), *wrap_to_terminal(f"    hint: {finding.remedy}", 6)]
    return lines


def _result(report: RestoreReportShape, took_s: float | None) -> list[str]:
    took = "" if took_s is None else f" in {elapsed(took_s)}"
    problems = f"ATTENTION above lists {count(len(report.findings), 'problem')}."
    lines = [
        f"Restored {report.snapshot or 'etcd'}{took}.",
        problems if report.findings else "Nodes and pods are healthy.",
    ]
    if report.backup_name:
        lines.append(f"Backup of the previous state: {report.backup_name}")
    return lines + _old_data_lines(report)


def _old_data_lines(report: RestoreReportShape) -> list[str]:
    lines = []
    nodes_by_old_path: dict[str, list[str]] = {}
    for old in report.old_data:
        if old.path:
            nodes_by_old_path.setdefault(old.path, []).append(f"{old.node} ({size(old.size_bytes or 0)})")
        elif old.why:
            lines.append(f"Cannot check the old data on {old.node}: {old.why}")
    for path, nodes in nodes_by_old_path.items():
        lines += [f"Old data: {path}", f"  on {', '.join(nodes)}"]
    if nodes_by_old_path:
        lines += [f"To undo the restore: {report.undo_command}", f"To delete the old data: {report.cleanup_command}"]
    return lines
