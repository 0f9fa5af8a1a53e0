"""Progress on a terminal: a headline and a row for each node, redrawn in place below any warnings."""

from __future__ import annotations

import atexit
import contextlib
import os
import threading
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, TextIO

from orchestrator.engine.clock import Clock, SystemClock
from orchestrator.messages.text import elapsed, wrap
from orchestrator.output.console import Lines, Narrator, notice, progress_line, step_label, waiting_lines
from orchestrator.output.progress import API_DOWN, STEP_ENDS, RunProgress
from orchestrator.output.text import terminal_width, wrap_long_lines

if TYPE_CHECKING:
    import rich.console
    import rich.live

    from orchestrator.engine.events import Event

REFRESHES_PER_S = 4
#: With more nodes than this, only nodes with a running step get a row.
_MAX_NODES_FOR_FULL_TABLE = 12
#: Events that update a row instead of printing a line.
_ROW_EVENTS = frozenset({"step.started", "step.waiting", "drain.progress", "gate.waiting", "etcd.waiting"})
_REDRAW_EVENTS = _ROW_EVENTS | STEP_ENDS | {"step.progress", "kubeadm.said"}
_RUN_ENDS = frozenset({"run.finished", "run.stopped"})


class LiveTable:
    """A sink for terminals. A terminal that cannot move its cursor gets plain lines.

    The table is removed when the run or the process ends, so that the cursor always comes back.
    """

    def __init__(self, stream: TextIO, clock: Clock | None = None, *, verbose: bool = False) -> None:
        self._stream = stream
        self._clock = clock or SystemClock()
        self._lock = threading.Lock()
        self._plain = Lines(stream, self._clock, verbose=verbose)
        self._narrator = Narrator(self._clock, verbose=verbose)
        self._plain_only = os.environ.get("TERM", "dumb") in ("dumb", "unknown", "")
        self._live: rich.live.Live | None = None
        self._notice = ""

    def emit(self, event: Event) -> None:
        """Show the event. A closed terminal must not stop the run."""
        if self._plain_only:
            self._plain.emit(event)
            return
        try:
            with self._lock:
                self._show(event)
        except (OSError, ValueError):
            self._plain_only = True

    def notice(self, text: str) -> None:
        """Show text above the table. Takes no lock, because signal handlers call it."""
        self._notice = text
        if self._live is None:
            notice(text)

    def close(self) -> None:
        """Remove the table and show the cursor. Later events are printed as plain lines."""
        atexit.unregister(self.close)
        live, self._live = self._live, None
        self._narrator.progress = RunProgress()
        if live:
            with contextlib.suppress(OSError, ValueError):  # the terminal is closed
                live.stop()

    def _show(self, event: Event) -> None:
        self._narrator.follow(event)
        expected_outage = self._narrator.progress.is_expected_outage(event)
        is_shown_in_row = event.name in _ROW_EVENTS or expected_outage
        if not is_shown_in_row and (line := self._narrator.line(event)):
            self._print(line, warning=event.level == "warning")
        if event.name in _RUN_ENDS:
            self.close()
        elif event.name in _REDRAW_EVENTS or expected_outage:
            self._draw()

    def _print(self, line: str, *, warning: bool) -> None:
        if self._live is None:
            self._plain.write(line, warning=warning)
            return
        text = wrap_long_lines(line, terminal_width(self._stream))
        style = "yellow" if warning else None
        self._live.console.print(text, style=style, markup=False, highlight=False, soft_wrap=True)

    def _draw(self) -> None:
        if self._live is None and self._narrator.progress.running:
            self._open()
        if self._live:
            self._live.refresh()

    def _open(self) -> None:
        from rich.console import Console  # noqa: PLC0415  slow to import, and only needed once there is progress
        from rich.live import Live  # noqa: PLC0415

        atexit.register(self.close)
        self._live = Live(
            console=Console(file=self._stream),
            get_renderable=self._table,
            refresh_per_second=REFRESHES_PER_S,
            transient=True,
            redirect_stdout=False,
            # Anything else that is written to stderr goes above the table.
            redirect_stderr=True,
        )
        self._live.start()

    def _table(self) -> rich.console.RenderableType:
        from rich.text import Text  # noqa: PLC0415

        width = terminal_width(self._stream) or 80
        lines = screen(self._narrator.progress, self._clock.now(), width)
        return Text("\n".join([*wrap_long_lines(self._notice, width).splitlines(), *lines]))


def screen(progress: RunProgress, now: float, width: int) -> list[str]:
    """Return the lines of the table: the headline, then a row for each node."""
    lines = []
    if progress.title:
        status = ", ".join(filter(None, [progress.stage(), elapsed(now - progress.since)]))
        lines += wrap(f"{progress.activity()}: {status}", width, indent=2)
    nodes = _nodes_with_rows(progress)
    name_width = max(map(len, nodes), default=0)
    position_width = max((len(step.position) for step in progress.running.values()), default=0)
    for node in nodes:
        name = node.ljust(name_width)
        step = progress.running.get(node)
        if step is None:
            lines += wrap(f"{name}  {_idle_state(progress, node)}", width, indent=2)
            continue
        prefix = "".join(f"{cell}  " for cell in (name, step.position.ljust(position_width)) if cell)
        text, *waits = _running_state(progress, node, now)
        lines += wrap(prefix + text, width, indent=min(len(prefix), width // 2))
        lines += wrap_long_lines("\n".join(waits), width).splitlines()
    return lines


def _nodes_with_rows(progress: RunProgress) -> list[str]:
    if len(progress.steps) > _MAX_NODES_FOR_FULL_TABLE:
        return list(progress.running)
    unplanned_nodes = [node for node in progress.running if node not in progress.steps]
    return [*progress.steps, *unplanned_nodes]


def _idle_state(progress: RunProgress, node: str) -> str:
    total = progress.steps[node]
    left = progress.left[node]
    if not left:
        return "done"
    return "waiting" if left == total else f"waiting ({total - left} of {total} steps done)"


def _running_state(progress: RunProgress, node: str, now: float) -> list[str]:
    """Return what the node's step is doing, then a line for each thing that a drain is waiting for."""
    step = progress.running[node]
    label = step.doing or step_label(step.action, step.id)
    if progress.shows_outage(node, now):
        return [label if API_DOWN in label else f"{label} ({API_DOWN})"]
    if step.drain:
        pods, *waits = drain_state(step.drain, now - step.drain_at)
        return [f"{label}: {pods}", *waits]
    return [f"{label}: {step.why} ({elapsed(now - step.since)})" if step.why else label]


def drain_state(drain: Mapping[str, Any], age_s: float) -> list[str]:
    """Describe a drain `age_s` after its latest event: the pod counts, then what it is waiting for."""
    grace_s = drain["grace_left_s"]
    aged = {
        **drain,
        "grace_left_s": None if grace_s is None else max(0, round(grace_s - age_s)),
        "waiting": [{**wait, "for_s": round(wait["for_s"] + age_s)} for wait in drain["waiting"]],
    }
    return [progress_line(aged), *waiting_lines(aged)]
