"""The report of a run as a file, for hooks and CI."""

from __future__ import annotations

from orchestrator.engine import runs
from orchestrator.maintenance.runs.reports import markdown, report

FILE = "report.md"


def save(run: str) -> str:
    """Write the report so far as Markdown into the run's directory. Return its path, or "" if that was not possible."""
    path = runs.directory(run) / FILE
    try:
        path.write_text(markdown.render(report.load(run)), encoding="utf-8")
    except Exception:  # noqa: BLE001  a report must never stop a run
        return ""
    return str(path)
