"""Write events as one JSON object per line, for `--log-format json` and for a run's `events.jsonl`."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Callable, MutableMapping
from datetime import UTC, datetime
from typing import Any, TextIO

lazy import structlog

from orchestrator.engine.events import Event


def json_line(event: Event, wall: float) -> str:
    """Return the line that `JsonLines` writes. Every run saves these, and structlog takes long to import."""
    fields = {**event.fields, "event": event.name, "level": event.level, "at": _timestamp(wall)}
    return json.dumps(fields, sort_keys=True, default=str) + "\n"


def _timestamp(wall: float) -> str:
    return datetime.fromtimestamp(wall, UTC).isoformat().replace("+00:00", "Z")


class JsonLines:
    """A sink of JSON lines: `event`, `level`, `at` (RFC 3339, UTC) and the event's own fields."""

    def __init__(self, stream: TextIO, wall: Callable[[], float] = time.time) -> None:
        def add_time(_logger: object, _level: str, fields: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
            fields["at"] = _timestamp(wall())
            return fields

        self._log = structlog.wrap_logger(
            structlog.WriteLogger(stream),
            processors=[
                structlog.processors.add_log_level,
                add_time,  # structlog's TimeStamper takes no clock
                structlog.processors.JSONRenderer(sort_keys=True, default=str),
            ],
        )

    def emit(self, event: Event) -> None:
        """Write the event. A closed stream or a full disk must not stop the run."""
        with contextlib.suppress(OSError, ValueError):
            log_at_level = getattr(self._log.bind(**event.fields), event.level)  # such as `.info` or `.warning`
            log_at_level(event.name)
