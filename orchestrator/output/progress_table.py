"""The lines of the live table: a headline with the time left, and a row with a bar for each node. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from orchestrator.engine.actions import Wait, action_type
from orchestrator.messages.text import elapsed, shorten, wrap
from orchestrator.output.console import progress_line, step_label, wait_limit, waiting_line
from orchestrator.output.progress import API_DOWN, RunProgress
from orchestrator.output.text import wrap_long_lines

BAR_WIDTH = 12
FILLED = "━"
EMPTY = "·"
HIGHLIGHTS = {
    f"{FILLED}+  done$": "green",
    f"{FILLED}+": "cyan",
    f"^  Waiting\\b|{API_DOWN}": "yellow",
    f"(?<=[{FILLED}{EMPTY}]  )failed$": "red",
}
#: With more nodes than this, only nodes with a running step get a row.
_MAX_NODES_FOR_FULL_TABLE = 12
#: While pods keep going, the names of new pods and the numbers of PDBs would only be noise.
_DETAILS_AFTER_S = 15
#: A shorter time left is not worth showing.
_MIN_TIME_LEFT_S = 5


def screen(progress: RunProgress, now: float, width: int) -> list[str]:
    """Return the lines of the table."""
    lines = []
    if progress.title:
        parts = [progress.stage(), elapsed(now - progress.since), _time_left(progress.time_left_s(now))]
        lines += wrap(f"{progress.activity()}: {', '.join(filter(None, parts))}", width, indent=2)
    nodes = _nodes_with_rows(progress)
    name_width = max(map(len, nodes), default=0)
    for node in nodes:
        prefix = f"{node.ljust(name_width)}  {_bar(progress.share_done(node, now))}  "
        is_running = node in progress.running
        phase, *waits = _running_state(progress, node, now, width) if is_running else [_idle_state(progress, node)]
        lines += wrap(prefix + phase, width, indent=min(len(prefix), width // 2))
        lines += wrap_long_lines("\n".join(waits), width).splitlines()
    return lines


def _time_left(seconds: float | None) -> str:
    if seconds is None or seconds < _MIN_TIME_LEFT_S:
        return ""
    unit_s = 60 if seconds >= 90 else 5
    return f"about {elapsed(unit_s * round(seconds / unit_s))} left"


def _bar(share: float) -> str:
    return (FILLED * int(share * BAR_WIDTH)).ljust(BAR_WIDTH, EMPTY)


def _nodes_with_rows(progress: RunProgress) -> list[str]:
    if len(progress.steps) > _MAX_NODES_FOR_FULL_TABLE:
        return list(progress.running)
    unplanned_nodes = [node for node in progress.running if node not in progress.steps]
    return [*progress.steps, *unplanned_nodes]


def _idle_state(progress: RunProgress, node: str) -> str:
    if node in progress.failed:
        return "failed"
    if not progress.left[node]:
        return "done"
    # Until a step starts, the runner reads its facts. With no step running, that is most likely on the same node.
    is_between_steps = not progress.running and node == progress.latest_node
    return "checking" if is_between_steps else "waiting for its turn"


def _running_state(progress: RunProgress, node: str, now: float, width: int) -> list[str]:
    """Return what the node's step is doing, and then what it is waiting for."""
    step = progress.running[node]
    label = step.doing or step_label(step.action, step.id)
    if progress.shows_outage(node, now):
        return [label if API_DOWN in label else f"{label} ({API_DOWN})"]
    if step.drain:
        pods, *waits = drain_state(step.drain, now - step.drain_at, now - max(step.since, step.progressed_at), width)
        return [f"{label}: {pods}", *waits]
    kind = action_type(step.action)
    only_waits = kind is not None and issubclass(kind, Wait)
    if not step.why or (step.why == step.needed and not only_waits):  # the label already says what a change is for
        return [label]
    first_reason, _, _others = step.why.partition("; ")
    limit = "" if step.times_out_at is None else f", {wait_limit(step.times_out_at - now)}"
    return [label, f"  Waiting: {first_reason} ({elapsed(now - step.why_since)}{limit})"]


def drain_state(drain: Mapping[str, Any], age_s: float, stalled_s: float, width: int) -> list[str]:
    """Describe a drain `age_s` after its latest event: the pod counts, then its most important wait.

    `stalled_s` is the time since a pod has last gone.
    """
    only_terminating = drain["left"] == drain["leaving"]
    grace_s = drain["grace_left_s"] if only_terminating else None
    pods = progress_line({**drain, "grace_left_s": None if grace_s is None else max(0, round(grace_s - age_s))})
    waits = [wait for wait in drain["waiting"] if not wait.get("passing")]
    if not waits:
        return [pods]
    wait = max(waits, key=lambda each: (bool(each.get("causes")), each["for_s"]))
    for_s = round(wait["for_s"] + age_s)
    summary, _, details = wait["why"].partition("; ")
    waiting_for = wait.get("waiting_for", "").partition("; ")[0]
    if wait["budget"] and not waiting_for:
        waiting_for, details = f"PDB {wait['budget']}", wait["why"]
    short = {**wait, "why": summary, "waiting_for": waiting_for, "for_s": for_s}
    lines = [pods, f"  {waiting_line(short, drain.get('timeout_s'))}"]
    if causes := wait.get("causes"):
        lines.append(f"    {shorten(causes[0]['says'], width - 4)}")
    elif details and stalled_s >= _DETAILS_AFTER_S:
        lines.append(f"    {details}")
    return lines
