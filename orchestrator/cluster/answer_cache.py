"""A short-lived cache for the answers of hosts to queries."""

from __future__ import annotations

import math
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from orchestrator.engine.clock import Clock


class QueryKey(NamedTuple):
    """One query to one node, with all of its input."""

    node: str
    query: str
    stdin: Path | None
    args: tuple[str, ...]


class _CachedAnswer(NamedTuple):
    text: str
    at: float


class AnswerCache:
    """The recent answers of hosts. Thread-safe."""

    def __init__(self, clock: Clock, max_age_s: float) -> None:
        self._max_age_s = max_age_s
        self._clock = clock
        self._answers: dict[QueryKey, _CachedAnswer] = {}
        self._invalidations: Counter[str] = Counter()  # by node
        self._mutex = threading.Lock()
        self._kept_since = math.inf  # later answers do not expire

    @contextmanager
    def keeping_answers(self) -> Iterator[None]:
        """Let no answer expire during the block. It must not wait for a host to change."""
        self._kept_since = self._clock.now() - self._max_age_s
        try:
            yield
        finally:
            self._kept_since = math.inf

    def get_or_ask(self, key: QueryKey, ask: Callable[[], str]) -> str:
        """Return a recent answer that is not empty, or else call `ask`."""
        with self._mutex:
            cached = self._answers.get(key)
            if cached and cached.text and cached.at > min(self._kept_since, self._clock.now() - self._max_age_s):
                return cached.text
            invalidations_before = self._invalidations[key.node]
        text = ask()
        with self._mutex:
            host_may_have_changed = self._invalidations[key.node] != invalidations_before
            if not host_may_have_changed:
                self._answers[key] = _CachedAnswer(text, self._clock.now())
        return text

    def invalidate(self, node: str) -> None:
        """Drop the answers of a node, including those that are still on their way."""
        with self._mutex:
            self._invalidations[node] += 1
            self._answers = {key: answer for key, answer in self._answers.items() if key.node != node}
