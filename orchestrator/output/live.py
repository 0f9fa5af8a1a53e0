"""Progress on a terminal: a headline and a row for each node, redrawn in place below any warnings."""

from __future__ import annotations

import atexit
import contextlib
import os
import threading
from typing import TYPE_CHECKING, TextIO

lazy from rich.console import Console
lazy from rich.live import Live
lazy from rich.text import Text

from orchestrator.engine.clock import Clock, SystemClock
from orchestrator.output.colours import for_stream, wants_colour
from orchestrator.output.console import Lines, Narrator, notice
from orchestrator.output.progress import STEP_ENDS, RunProgress
from orchestrator.output.progress_table import EMPTY, FILLED, HIGHLIGHTS, screen
from orchestrator.output.text import terminal_width, wrap_long_lines

if TYPE_CHECKING:
    import rich.console
    import rich.live

    from orchestrator.engine.events import Event

REFRESHES_PER_S = 4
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
        except OSError, ValueError:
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
        style = "yellow" if warning and wants_colour(self._stream) else None
        text = for_stream(line, self._stream)
        self._live.console.print(text, style=style, markup=False, highlight=False, soft_wrap=True)

    def _draw(self) -> None:
        if self._live is None and self._narrator.progress.running:
            self._open()
        if self._live:
            self._live.refresh()

    def _open(self) -> None:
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
        width = terminal_width(self._stream) or 80
        lines = screen(self._narrator.progress, self._clock.now(), width)
        text = "\n".join([*wrap_long_lines(self._notice, width).splitlines(), *lines])
        table = Text.from_ansi(for_stream(text, self._stream, HIGHLIGHTS, wrap=False))
        if self._stream.encoding.lower() != "utf-8":
            table.plain = table.plain.replace(FILLED, "#").replace(EMPTY, ".")
        return table
