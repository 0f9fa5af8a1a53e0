"""Markdown tables of measured runs. Each figure is a median, and each ratio compares two medians."""

from __future__ import annotations

import json
import re
from collections import Counter
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, Any

from lab.bench.drains import KUBECTL, NOBODY, OURS, SCENARIOS, Row
from lab.bench.measure import percentile
from lab.errors import LabError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from lab.bench.measure import Run

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "measurements.md"
#: Wall time as a part of kubectl's, to be reached: scenario -> pods -> at most.
WALL: Mapping[str, Mapping[int, float]] = {
    "free": {50: 0.12, 250: 0.12, 500: 0.12},
    "tenth": {50: 0.4, 250: 0.25, 500: 0.25},
}
REQUESTS = 0.55
MEMORY = 1.3
_VERDICT = re.compile(r": (reached|\*\*missed\*\*)")


@dataclass(frozen=True, slots=True)
class Figures:
    """All that was measured.

    Attributes:
        rows: Runs.
    """

    rows: tuple[Row, ...] = ()

    @classmethod
    def load(cls, path: Path) -> Figures:
        """As kept in a file; empty when there is none."""
        if not path.exists():
            return cls()
        kept = json.loads(path.read_text())
        return cls(tuple(Row.from_json(each) for each in kept["rows"]))

    def as_json(self) -> dict[str, Any]:
        """To be kept in a file."""
        return {"rows": [row.as_json() for row in self.rows]}

    def with_rows(self, rows: Iterable[Row]) -> Figures:
        """With these in place of earlier ones of the same measurement."""
        new = tuple(rows)
        measured = {_measurement(row) for row in new}
        return replace(self, rows=(*(row for row in self.rows if _measurement(row) not in measured), *new))

    def runs(self, scenario: str, pods: int, tool: str, parallel: int = 0) -> tuple[Run, ...]:
        """Those of one kind."""
        wanted = (scenario, pods, tool, parallel)
        return tuple(r.run for r in self.rows if (r.scenario, r.pods, r.tool, r.parallel) == wanted)

    def compared(self) -> tuple[tuple[str, int], ...]:
        """Scenario and pods of which there are runs of both tools, in the order of the tables."""
        there = {(r.scenario, r.pods) for r in self.rows if r.tool == KUBECTL}
        there &= {(r.scenario, r.pods) for r in self.rows if r.tool == OURS and not r.parallel}
        return tuple(sorted(there, key=lambda each: (list(SCENARIOS).index(each[0]), each[1])))

    def ratio(self, scenario: str, pods: int, of: Callable[[Run], float]) -> float:
        """Return the median of orchestrator's runs as a part of kubectl's."""
        ours, theirs = (median(map(of, self.runs(scenario, pods, tool))) for tool in (OURS, KUBECTL))
        return ours / theirs


def _measurement(row: Row) -> tuple[str, int, bool]:
    return row.scenario, row.pods, row.parallel > 0


def text(figures: Figures) -> str:
    """All tables."""
    tables = {"targets": targets(figures), **_tables(figures)}
    return "\n\n".join(f"## {name}\n\n{content}" for name, content in tables.items())


def put(content: str, name: str, new: str, *, page: Path) -> str:
    """Return the content of a page with a new table of that name.

    Raises:
        LabError: The page has no place for it.
    """
    block = re.compile(rf"(<!-- {re.escape(name)} -->\n).*?(<!-- end -->)", re.DOTALL)
    content, found = block.subn(partial(_filled, without_goals(new)), content)
    if not found:
        raise LabError(f"{page.name} has no place for `{name}`", remedy=f"add <!-- {name} --> and <!-- end -->")
    return content


def without_goals(text: str) -> str:
    """Remove the comparisons with goals. They are printed for developers, and the manual has only the figures."""
    lines, has_goal_column = [], False
    for line in text.splitlines():
        if not line.startswith("|"):
            has_goal_column = False
            if not _VERDICT.search(line):
                lines.append(line)
            continue
        cells = line.split("|")
        if " goal " in cells:
            has_goal_column, goal_column = True, cells.index(" goal ")
        if has_goal_column:
            del cells[goal_column]
        lines.append(re.sub(rf", wanted [\d.]+{_VERDICT.pattern}", "", "|".join(cells)))
    return "\n".join(lines).rstrip()


def _filled(new: str, block: re.Match[str]) -> str:
    return f"{block[1]}\n{new}\n\n{block[2]}"


def _tables(figures: Figures) -> dict[str, str]:
    tables = {
        "drains": drains(figures),
        "requests": requests(figures),
        "others": others(figures),
        "sweep": sweep(figures),
    }
    return {name: content for name, content in tables.items() if content}


def drains(figures: Figures) -> str:
    """Both tools' cost, and the ratios."""
    head = (
        "on the node",
        "pods",
        "runs",
        "wall s",
        "ratio",
        "requests",
        "ratio",
        "CPU s",
        "ratio",
        "peak MiB",
        "ratio",
    )
    body = []
    for scenario, pods in figures.compared():
        cells = [SCENARIOS[scenario].title, str(pods), str(len(figures.runs(scenario, pods, OURS)))]
        for of, digits in ((_wall, 2), (_total, 0), (_cpu, 2), (_peak, 0)):
            theirs, ours = (median(map(of, figures.runs(scenario, pods, tool))) for tool in (KUBECTL, OURS))
            cells += [f"{theirs:.{digits}f} / {ours:.{digits}f}", f"**{ours / theirs:.2f}**"]
        body.append(cells)
    return table(head, body)


def targets(figures: Figures) -> str:
    """Return what was to be reached, and what was."""
    body = []
    for scenario, limits in WALL.items():
        for pods, most in limits.items():
            if (scenario, pods) in figures.compared():
                what = f"wall time, {SCENARIOS[scenario].title}, {pods} pods"
                body.append(_target(what, most, figures.ratio(scenario, pods, _wall)))
    for what, most, of in (("requests", REQUESTS, _total), ("peak memory", MEMORY, _peak)):
        ratios = [figures.ratio(scenario, pods, of) for scenario, pods in figures.compared()]
        if ratios:
            body.append(_target(f"{what}, the highest of all rows", most, max(ratios)))
    return table(("ratio of", "goal", "measured", ""), body)


def _target(what: str, most: float, measured: float) -> list[str]:
    return [what, f"<= {most:g}", f"{measured:.3f}", "reached" if measured <= most else "**missed**"]


def requests(figures: Figures) -> str:
    """Each tool's requests by verb: those of the median run."""
    head = ("on the node", "pods", KUBECTL, OURS, "refused (429)")
    body = []
    for scenario, pods in figures.compared():
        chosen = [sorted(figures.runs(scenario, pods, tool), key=_total) for tool in (KUBECTL, OURS)]
        theirs, ours = (runs[len(runs) // 2] for runs in chosen)
        refused = f"{theirs.refused} / {ours.refused}"
        body.append([SCENARIOS[scenario].title, str(pods), _counted(theirs), _counted(ours), refused])
    return table(head, body)


def _counted(run: Run) -> str:
    return ", ".join(f"{many} {what}" for what, many in Counter(run.requests).most_common())


def others(figures: Figures) -> str:
    """Return the latency that another client saw, in milliseconds."""
    head = ("on the node", "pods", "at rest: p50 / p99", f"{KUBECTL}: p50 / p99", f"{OURS}: p50 / p99")
    body = []
    for scenario, pods in figures.compared():
        cells = [_latency(figures.runs(scenario, pods, tool)) for tool in (NOBODY, KUBECTL, OURS)]
        body.append([SCENARIOS[scenario].title, str(pods), *cells])
    return table(head, body)


def _latency(runs: Sequence[Run]) -> str:
    together = sorted(ms for run in runs for ms in run.other_ms)
    return f"{percentile(together, 50):.1f} / {percentile(together, 99):.1f}"


def sweep(figures: Figures) -> str:
    """Return what `--parallel` changes."""
    kinds = {(r.scenario, r.pods, r.parallel) for r in figures.rows if r.parallel}
    body = []
    for scenario, pods, many in sorted(kinds, key=lambda kind: (list(SCENARIOS).index(kind[0]), *kind[1:])):
        runs = figures.runs(scenario, pods, OURS, many)
        wall, refused, total = median(map(_wall, runs)), median(r.refused for r in runs), median(map(_total, runs))
        row = [SCENARIOS[scenario].title, str(pods), str(many), f"{wall:.2f}", f"{total:.0f}", f"{refused:.0f}"]
        body.append([*row, _latency(runs)])
    return table(
        ("on the node", "pods", "`--parallel`", "wall s", "requests", "refused (429)", "other client: p50 / p99 ms"),
        body,
    )


def _wall(run: Run) -> float:
    return run.wall_s


def _total(run: Run) -> float:
    return float(run.total)


def _cpu(run: Run) -> float:
    return run.cpu_s


def _peak(run: Run) -> float:
    return run.peak_mib


def table(head: Sequence[str], body: Sequence[Sequence[str]]) -> str:
    """Return a table; nothing where it has no rows."""
    if not body:
        return ""
    lines = [head, ["---"] * len(head), *body]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def ratio_and_goal(ratio: float, limit: float | None) -> tuple[str, str]:
    """Return the cells for a ratio, and for whether it is within its limit."""
    verdict = "" if limit is None else f"<= {limit:g}: {'reached' if ratio <= limit else '**missed**'}"
    return f"**{ratio:.2f}**", verdict
