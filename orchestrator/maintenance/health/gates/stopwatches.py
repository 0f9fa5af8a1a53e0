"""Measure time across the calls of a step."""

from __future__ import annotations

import threading


class Stopwatches:
    """One stopwatch for each step ID. Thread-safe."""

    def __init__(self) -> None:
        self._started_at: dict[str, float] = {}
        self._mutex = threading.Lock()

    def start(self, step_id: str, at: float) -> None:
        """Start or restart the stopwatch from the time `at`."""
        with self._mutex:
            self._started_at[step_id] = at

    def clear(self, step_id: str) -> None:
        """Stop the stopwatch, and reset it to 0."""
        with self._mutex:
            self._started_at.pop(step_id, None)

    def is_running(self, step_id: str) -> bool:
        """Return whether the stopwatch was started, and not cleared since."""
        with self._mutex:
            return step_id in self._started_at

    def elapsed_s(self, step_id: str, now: float) -> float:
        """Return 0 if the stopwatch is not running."""
        with self._mutex:
            return now - self._started_at.get(step_id, now)
