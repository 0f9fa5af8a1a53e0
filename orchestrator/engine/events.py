"""Events: what happens during a run, as data for people and for logs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from orchestrator.errors import ApiUnreachable


@dataclass(frozen=True, slots=True)
class Event:
    """One event, as `docs/reference/output.md` lists them. `level` is `debug`, `info`, `warning` or `error`."""

    name: str
    fields: Mapping[str, Any] = field(default_factory=dict)
    level: str = "info"


class Sink(Protocol):
    """Receives events. Must be thread-safe."""

    def emit(self, event: Event) -> None:
        """Show or store `event`. Must not raise: a full disk must not stop a drain halfway."""


class NullSink:
    """Ignores all events."""

    def emit(self, event: Event) -> None:
        """Do nothing."""


def report_retries(sink: Sink) -> Callable[[Exception, float], None]:
    """Return a function for `retry.call(on_retry=…)` that reports each retry as an event."""

    def report(err: Exception, pause_s: float) -> None:
        sink.emit(Event("retry.scheduled", {**failure_fields(err), "in_s": round(pause_s, 1)}, "warning"))

    return report


def failure_fields(err: Exception) -> dict[str, Any]:
    """Return the fields of an event about an attempt that failed and will be retried."""
    return {"why": str(err), "api_down": True} if isinstance(err, ApiUnreachable) else {"why": str(err)}
