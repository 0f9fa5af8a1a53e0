"""The table of a forecast: each workload, its verdict, and the reason."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from orchestrator.maintenance.drain.forecast.facts import ApplicationForecast, Verdict
from orchestrator.maintenance.drain.rules.filters import EMPTY_DIR
from orchestrator.output.text import columns, count, wrap_to_terminal

#: The minimum width of the column of reasons.
_MIN_REASON_WIDTH = 32


class _ForecastRow(NamedTuple):
    verdict: str
    name: str
    pod_count: int | None  # None in the row of a single pod
    why: str

    def cells(self) -> tuple[str, str, str, str]:
        return self.verdict, self.name, str(self.pod_count or ""), self.why


def workload_table(
    listed: Sequence[ApplicationForecast], width: int | None, *, show_pods: bool, brief: bool
) -> list[str]:
    """Return the lines of the table. If long names leave too little room, each reason goes below its name."""
    rows = list(_rows(listed, show_pods=show_pods, brief=brief))
    header = "IMPACT", "WORKLOAD", "PODS", "REASON"
    cells = [row.cells() for row in rows]
    *leading_columns, _reasons = zip(header, *cells, strict=True)
    width_before_reason = sum(max(map(len, column)) + len("  ") for column in leading_columns)
    if width is None or width_before_reason + _MIN_REASON_WIDTH <= width:
        return columns(header, cells, width, wide=width is None)
    lines = []
    for row in rows:
        pods_suffix = f", {count(row.pod_count, 'pod')}" if row.pod_count else ""
        lines.append(f"{row.verdict}: {row.name.strip()}{pods_suffix}")
        lines += wrap(f"    {row.why}", indent=4, is_terminal=bool(width))
    return lines


def _rows(listed: Sequence[ApplicationForecast], *, show_pods: bool, brief: bool) -> Iterator[_ForecastRow]:
    for each in listed:
        yield _ForecastRow(each.label, each.name, len(each.impacts), explain_verdict(each, brief=brief))
        if not show_pods:
            continue
        for impact in each.impacts:
            pod_name = impact.name.partition("/")[2]
            yield _ForecastRow(
                f"  {impact.label}", f"  {pod_name}", pod_count=None, why=f"on {impact.node}: {impact.why}"
            )


def explain_verdict(application: ApplicationForecast, *, brief: bool = False) -> str:
    """Return the reason for the verdict, and any further reasons why a drain refuses the workload's pods."""
    impact = application.worst_impact
    details = []
    for reason in application.refusals:
        if not reason.flag:
            continue  # a refusal that no flag overrides has become the pod's verdict
        if reason.flag == "--force" and impact.verdict is Verdict.DATA_LOSS:
            continue  # the verdict already says that the pod has no controller
        if reason.text == EMPTY_DIR.text and (application.data_paths or impact.scratch_paths):
            continue  # the paths replace this reason; `brief` omits mere scratch space altogether
        details.append(reason.text)
    if impact.scratch_paths and not brief:
        details.append(f"scratch space in emptyDir: {', '.join(impact.scratch_paths)}")
    return "; ".join([application.why, *details])


def wrap(text: str, indent: int, *, is_terminal: bool) -> list[str]:
    """Wrap the text for a terminal, and otherwise keep it on one line."""
    return wrap_to_terminal(text, indent) if is_terminal else [text]
