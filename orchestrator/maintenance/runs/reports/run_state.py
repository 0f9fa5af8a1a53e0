"""What screens say about a run beyond its stored state."""

from __future__ import annotations

from contextlib import suppress

from orchestrator.engine import journal, runs
from orchestrator.errors import BadUsage, FactUnreadable, Paused
from orchestrator.maintenance.runs.holds.local import local_hold


def rollout_state(run: str, stored_state: str) -> str:
    """Return the state of a playbook's rollout to several clusters: `waiting`, `held`, `abandoned`, or as stored.

    The journal only says that the rollout stopped. The user needs to know whether an operator stopped it with `hold`
    or `abandon`, or whether it paused by itself and is waiting to continue.
    """
    if stored_state == "released":  # how journals store an undo
        return "abandoned"
    if stored_state not in ("stopped", "failed"):
        return stored_state
    directory = runs.directory(run)
    with suppress(BadUsage, FactUnreadable):
        rollout_key, _cluster = journal.read(directory).meta[runs.ROLLOUT]
        hold = local_hold(rollout_key)
        if hold and hold.blocks_work:  # the operator has held or abandoned the rollout
            return hold.state.value
        if journal.records(directory)[-1].get("exit_code") == Paused.exit_code:
            return "waiting"
    return stored_state


def process_id(run: str, stored_state: str) -> str:
    """Return the ID of the process that works on a run; "" if there is none on this machine."""
    directory = runs.directory(run)
    with suppress(BadUsage, FactUnreadable, OSError):
        if stored_state == "running" and journal.read(directory).meta.get(runs.MACHINE) == runs.machine():
            # The process writes its PID into the journal's lock file.
            return (directory / journal.LOCK).read_text(encoding="utf-8").strip()
    return ""
