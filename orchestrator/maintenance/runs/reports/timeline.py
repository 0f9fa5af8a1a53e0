"""The timeline of an HTML report: the phases of each node, API downtime, and the Ready pods of workloads.

Each row says in words what its bars show, so that colors are not needed to read it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from html import escape

from orchestrator.kube.replicas import BUDGET
from orchestrator.maintenance.runs.reports import formatting
from orchestrator.maintenance.runs.reports.formatting import format_duration
from orchestrator.maintenance.runs.reports.schema import RunDetails, RunNode, RunShortage, RunStep

#: The table below the timeline lists all of them.
MAX_WORKLOADS = 12
#: Narrower bars would be invisible.
_MIN_PERCENT = 0.4
#: A narrower bar has no room for its name.
_MIN_LABELED_PERCENT = 7
_TICKS = 4
#: The class of a bar -> its meaning in the legend.
_LEGEND = {
    "prepare": "prepare",
    "drain": "drain",
    "change": "change",
    "check": "check or wait",
    "stopped": "stopped",
    "failed": "failed or down",
    "short": "pods missing",
    "unknown": "not observed",
}
_PHASE_BY_ACTION = {
    **dict.fromkeys(("node.drain", "node.wait_for_jobs", "node.detach", "remove.detach", "balancer.leave"), "drain"),
    **dict.fromkeys(("packages.prefetch", "files.stage", "system.fetch", "command.send", "restore.stage"), "prepare"),
    **dict.fromkeys(("etcd.snapshot", "etcd.recovery", "etcd.store", "kubeadm.save"), "prepare"),
}


def render(run: RunDetails) -> Iterator[str]:
    """Yield the timeline; nothing if no step has started."""
    if not run.availability and all(step.start_s is None for node in run.nodes for step in node.steps):
        return
    total_s = max(formatting.recorded_s(run), 0.1)
    rows = [_node_row(run, node, total_s) for node in run.nodes]
    if run.api_downtime or (run.api_downtime is not None and not formatting.was_hardly_watched(run)):
        rows.append(_api_row(run, total_s))
    rows += _workload_rows(run, total_s)
    yield '<div class="timeline">'
    yield from rows
    ticks = (formatting.time_of_day(run, total_s * tick / _TICKS) for tick in range(_TICKS + 1))
    yield _row("", "".join(f"<span>{tick}</span>" for tick in ticks), "UTC", track="axis")
    shown = set(re.findall(r'<i class="(\w+)"', "".join(rows)))
    keys = "".join(f'<span class="key {name}">{meaning}</span>' for name, meaning in _LEGEND.items() if name in shown)
    yield _row("", keys, "", track="legend")
    yield "</div>"


def _row(name: str, bars: str, summary: str, *, track: str = "track") -> str:
    return (
        f'<div class="row"><span class="name" title="{escape(name)}">{escape(name)}</span>'
        f'<span class="{track}">{bars}</span><span class="sum">{escape(summary)}</span></div>'
    )


def _bar(
    kind: str, span_s: tuple[float, float], total_s: float, title: str, *, label: str = "", style: str = ""
) -> str:
    left = min(100 - _MIN_PERCENT, max(0.0, 100 * span_s[0] / total_s))
    width = max(_MIN_PERCENT, min(100.0, 100 * span_s[1] / total_s) - left)
    text = escape(label) if width >= _MIN_LABELED_PERCENT else ""
    return f'<i class="{kind}" style="left:{left:.2f}%;width:{width:.2f}%{style}" title="{escape(title)}">{text}</i>'


def _node_row(run: RunDetails, node: RunNode, total_s: float) -> str:
    bars = []
    for step in node.steps:
        if step.start_s is not None:
            end_s = total_s if step.took_s is None else step.start_s + step.took_s
            name = formatting.step_name(step)
            title = f"{name}: {formatting.step_state(step)}, {format_duration(end_s - step.start_s)}"
            bars.append(_bar(_bar_class(step), (step.start_s, end_s), total_s, title, label=name))
    return _row(node.name, "".join([*bars, *_stopped_bars(run, total_s)]), formatting.node_state(node))


def _bar_class(step: RunStep) -> str:
    if step.state in ("failed", "stopped"):
        return step.state
    return _PHASE_BY_ACTION.get(step.action, "check" if formatting.is_check(step) else "change")


def _api_row(run: RunDetails, total_s: float) -> str:
    bars = []
    for outage in run.api_downtime or ():
        title = f"unreachable for about {format_duration(outage.took_s)}"
        bars.append(_bar("failed", (outage.start_s, outage.start_s + outage.took_s), total_s, title))
    down_s = formatting.api_downtime_s(run)
    summary = f"down for {format_duration(down_s)}" if bars else "no downtime seen"
    return _row("API server", "".join([*bars, *_stopped_bars(run, total_s)]), summary, track="track up")


def _workload_rows(run: RunDetails, total_s: float) -> Iterator[str]:
    """Yield the workloads that lacked pods, and then those whose pods were replaced without that."""
    # Nothing is known about workloads while the API is down.
    outages = [(each.start_s, each.start_s + each.took_s) for each in run.api_downtime or ()]
    unknown = "".join([*(_bar("unknown", span, total_s, "unknown") for span in outages), *_stopped_bars(run, total_s)])
    # Of those that already lacked pods before the run, only the ones that it has moved are affected.
    lacking = [row for row in run.availability or () if not row.before or row.name in run.moved]
    rows = [_row(_name(row), _missing_pods(row, total_s) + unknown, _lowest(row), track="track up") for row in lacking]
    if not formatting.was_hardly_watched(run):
        lacking_names = {row.name for row in lacking if row.kind != BUDGET}
        rows += [_row(name, unknown, "all Ready", track="track up") for name in run.moved if name not in lacking_names]
    yield from rows[:MAX_WORKLOADS]
    if len(rows) > MAX_WORKLOADS:
        yield _row("", f"and {len(rows) - MAX_WORKLOADS} more workloads", "", track="legend")


def _lowest(row: RunShortage) -> str:
    return f"{row.lowest} of {row.wanted}, as before" if row.before else f"lowest: {row.lowest} of {row.wanted}"


def _name(row: RunShortage) -> str:
    return f"PDB {row.name}" if row.kind == BUDGET else row.name


def _missing_pods(row: RunShortage, total_s: float) -> str:
    """Return bars that hang from the top of the row, as deep as the share of pods that is missing."""
    bars = []
    for period in row.periods:
        missing_percent = 100 * (period.wanted - period.ready) / period.wanted
        bars.append(
            _bar(
                "short" if period.ready else "failed",
                (period.start_s, period.start_s + period.took_s),
                total_s,
                f"{period.ready} of {period.wanted} Ready for {format_duration(period.took_s)}",
                style=f";height:{max(25, missing_percent):.0f}%",
            )
        )
    return "".join(bars)


def _stopped_bars(run: RunDetails, total_s: float) -> Iterator[str]:
    for interruption in run.interruptions:
        span_s = (formatting.seconds_into(run, interruption.at), formatting.seconds_into(run, interruption.resumed))
        yield _bar("unknown", span_s, total_s, "unknown: the run was stopped")
