"""The formats in which a report can be saved."""

from __future__ import annotations

from importlib import import_module

from orchestrator.maintenance.runs.reports.schema import RunDetails


def render(run: RunDetails, name: str) -> str:
    """Return the report as `markdown`, `html` or `junit`. Only that format's module is imported."""
    text: str = import_module(f"{__package__}.{name}").render(run)
    return text
