"""Markdown tables of measured upgrades."""

from __future__ import annotations

from functools import partial
from statistics import median
from typing import TYPE_CHECKING

from lab.bench.report import PAGE, put, ratio_and_goal, table
from lab.errors import LabError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    from lab.bench.upgrade_result import Upgraded

TOTAL = "total time"
PREPARATION = "preflight and snapshot, against the manual total"
OUT = "worker out of service"
DOWNTIME = "API downtime, total"
#: Targets as fractions of the manual procedure: (shape, workers at a time) -> metric -> maximum.
TARGETS: Mapping[tuple[str, int], Mapping[str, float]] = {
    ("1+2", 1): {TOTAL: 0.85, PREPARATION: 0.08, OUT: 0.6, DOWNTIME: 0.3},
    ("3+1", 1): {TOTAL: 1.0, PREPARATION: 0.08},
    ("1+4, 100 Mbit/s", 1): {TOTAL: 0.7},
    ("1+6", 2): {TOTAL: 0.6},
}


def text(runs: Sequence[Upgraded]) -> str:
    """All tables."""
    return "\n\n".join(f"## {name}\n\n{content}" for name, content in _tables(runs).items())


def write(runs: Sequence[Upgraded], page: Path = PAGE) -> None:
    """Put the comparison into a page. The times of the steps are only printed.

    Raises:
        LabError: The page has no place for it.
    """
    page.write_text(put(page.read_text(), "upgrades", compared(runs), page=page))


def _tables(runs: Sequence[Upgraded]) -> dict[str, str]:
    tables = {"upgrades": compared(runs), "upgrade-steps": steps(runs)}
    return {name: content for name, content in tables.items() if content}


def compared(runs: Sequence[Upgraded]) -> str:
    """Both tools' figures of each shape, and the ratios; one tool's alone where there is no run of the other."""
    body: list[list[str]] = []
    for ours in (run for run in runs if run.tool == "orchestrator"):
        body += _rows(_of(runs, "manual", ours.shape), ours)
    there = {run.shape for run in runs if run.tool == "orchestrator"}
    for theirs in (run for run in runs if run.tool == "manual" and run.shape not in there):
        body += _rows(theirs, None)
    return table(("nodes", "what", "manual", "orchestrator", "ratio", "goal"), body)


def _of(runs: Sequence[Upgraded], tool: str, shape: str) -> Upgraded | None:
    return next((run for run in runs if run.tool == tool and run.shape == shape), None)


def _rows(theirs: Upgraded | None, ours: Upgraded | None) -> list[list[str]]:
    one = ours or theirs
    if one is None:
        raise LabError("there is no run", remedy="python -m lab bench upgrade")
    at_once = one.at_once
    nodes = one.shape if at_once == 1 else f"{one.shape}, {at_once} workers at a time"
    rows = [_seconds(nodes, f"{TOTAL}, s", theirs, ours, lambda run: run.took_s, _target(one, TOTAL))]
    if theirs and ours:
        rows.append(_seconds(nodes, f"{PREPARATION}, s", theirs, ours, _preparation_s, _target(one, PREPARATION)))
    count = len(one.nodes("control-plane"))
    for place in range(count):
        what = f"control plane {place + 1}, s" if count > 1 else "control plane, s"
        rows.append(_seconds(nodes, what, theirs, ours, partial(_control_plane_s, place), None))
    if one.out_s:
        limit = _target(one, OUT)
        rows.append(_seconds(nodes, f"{OUT}, s, median", theirs, ours, lambda run: median(run.out_s.values()), limit))
    limit = _target(one, DOWNTIME)
    rows.append(_seconds(nodes, f"{DOWNTIME}, s", theirs, ours, lambda run: sum(run.api_outages_s), limit))
    for what, cell in _CELLS.items():
        rows.append([nodes, what, cell(theirs) if theirs else "", cell(ours) if ours else "", "", ""])
    return rows


_CELLS: Mapping[str, Callable[[Upgraded], str]] = {
    "each worker out of service, s": lambda run: ", ".join(f"{s:.1f}" for s in run.out_s.values()),
    "failed requests to the application": lambda run: f"{run.failed} of {run.asked}",
    "longest time without a successful response, s": lambda run: f"{run.gap_s:.1f}",
    "PDB violations": lambda run: str(run.short),
    "API downtime, longest, s": lambda run: f"{max(run.api_outages_s, default=0):.1f}",
    "fewest etcd members available": lambda run: str(run.members),
}


def _preparation_s(run: Upgraded) -> float:
    """Return the time outside of all steps, plus the snapshot's. For the manual procedure, return its total."""
    if run.tool == "manual":
        return run.took_s
    in_steps_s = max(step.ended_at for step in run.steps) - min(step.ended_at - step.took_s for step in run.steps)
    return run.took_s - in_steps_s + sum(step.took_s for step in run.steps if step.what == "etcd.snapshot")


def _control_plane_s(place: int, run: Upgraded) -> float:
    return run.node_s(run.nodes("control-plane")[place])


def _target(run: Upgraded, what: str) -> float | None:
    return TARGETS.get((run.shape, run.at_once), {}).get(what)


def _seconds(
    nodes: str,
    what: str,
    theirs: Upgraded | None,
    ours: Upgraded | None,
    of: Callable[[Upgraded], float],
    limit: float | None,
) -> list[str]:
    cells = [f"{of(run):.1f}" if run else "" for run in (theirs, ours)]
    if not (theirs and ours and of(theirs)):
        return [nodes, what, *cells, "", f"<= {limit:g}" if limit else ""]
    return [nodes, what, *cells, *ratio_and_goal(of(ours) / of(theirs), limit)]


def steps(runs: Sequence[Upgraded]) -> str:
    """Break down the time by step, for control plane nodes and for workers, as the median across nodes."""
    body = []
    for run in runs:
        for what in dict.fromkeys(step.what for step in run.steps):
            cells = [_step_s(run, what, role) for role in ("control-plane", "worker")]
            other = [step.took_s for step in run.steps if step.what == what and not step.node]
            body.append([run.shape, run.tool, what, *cells, f"{sum(other):.1f}" if other else ""])
    return table(("nodes", "", "step", "control plane s", "worker s", "once s"), body)


def _step_s(run: Upgraded, what: str, role: str) -> str:
    """Sum the seconds on each node, where a step comes twice."""
    took = [
        sum(step.took_s for step in run.steps if step.what == what and step.node == node)
        for node in run.nodes(role)
        if any(step.what == what and step.node == node for step in run.steps)
    ]
    return f"{median(took):.1f}" if took else ""
