"""Find the run that the word `last` refers to, which users can type instead of a run ID, as in `resume last`."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime

from orchestrator.cli.output import say
from orchestrator.engine import runs as engine_runs
from orchestrator.engine.plan import display_title
from orchestrator.maintenance.runs.reports import formatting


def resolve_last(run: str, *, include_undos: bool = True, log: Callable[[str], None] = say) -> tuple[str, str]:
    """Return the ID and state of the run that `last` refers to, and log it.

    Any other name is returned unchanged, with an empty state.
    """
    last = engine_runs.last(include_undos=include_undos) if run == "last" else None
    if last is None:
        return run, ""
    shown_state = formatting.state(last.state, last.id)
    log(f"last: {last.id} ({display_title(last.title)}), {shown_state}, started {local_time(last.started)}")
    return last.id, last.state


def local_time(at: float) -> str:
    """Return a time for people, in the local time zone."""
    return datetime.fromtimestamp(at).astimezone().strftime("%Y-%m-%d %H:%M:%S")
