"""Check that the workloads which the drain flags name exist. A typo would otherwise turn off a safety setting."""

from __future__ import annotations

from contextlib import suppress

from orchestrator.cluster.connection import Connection
from orchestrator.engine.events import Event
from orchestrator.errors import ApiForbidden, BadUsage
from orchestrator.maintenance.drain.rules import interrupts
from orchestrator.maintenance.drain.rules.params import AT_RISK, DrainParams, MoveFirst, parse_move_first_overrides
from orchestrator.messages.spelling import closest

#: From this similarity, a name counts as a misspelling of another.
_TYPO_SIMILARITY = 0.85


def check_workload_names(app: Connection, params: DrainParams) -> None:
    """Warn about each name that matches no workload. Raise BadUsage if a workload that must never move is misspelled.

    Other unknown names are no error, because one script or settings file may serve several clusters.
    """
    overrides = parse_move_first_overrides(params.move_first_of)
    flag_by_name = {
        **{name: f"--accept {AT_RISK}" for name in params.accepted_risks if "/" in name},
        **dict.fromkeys(params.interrupt, interrupts.FLAG),
        **dict.fromkeys(overrides, "--move-first-of"),
    }
    if not flag_by_name:
        return
    known = _workload_names(app)
    for name, flag in flag_by_name.items():
        if known is None or name in known:
            continue
        problem = f"{flag}: there is no workload {name}"
        meant = closest(name, known - flag_by_name.keys(), min_similarity=_TYPO_SIMILARITY)
        if meant and overrides.get(name) is MoveFirst.NEVER:
            raise BadUsage(f"{problem}; nothing was changed", remedy=f"did you mean {meant}?")
        hint = f"; did you mean {meant}?" if meant else " (expected NAMESPACE/NAME)"
        app.sink.emit(Event("flag.unmatched", {"why": problem + hint}, "warning"))


def _workload_names(app: Connection) -> set[str] | None:
    """Return `NAMESPACE/NAME` of all workloads, including those without pods; None if pods may not be listed."""
    try:
        names = {interrupts.workload_name(pod) for pod in app.reader.pods()}
    except ApiForbidden:
        return None
    with suppress(ApiForbidden):
        names |= {f"{each.namespace}/{each.name}" for each in app.reader.workloads() if each.controller is None}
    return names
