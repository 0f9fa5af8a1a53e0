"""Work in parallel: the same function for many items, or threads that report to one loop."""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from typing import Any, Literal, Self, cast

from orchestrator.errors import OrchestratorError

#: Hosts that are worked on at once. SSH handshakes need the CPU, so more would only wait for each other.
AT_ONCE = 32


@dataclass(frozen=True, slots=True)
class Outcome[K, T]:
    """The result for one item: `value`, or `error` if the function failed."""

    item: K
    value: T | None
    error: OrchestratorError | None


def attempt_all[K, T](
    items: Iterable[K], work: Callable[[K], T], *, at_once: int = AT_ONCE
) -> tuple[Outcome[K, T], ...]:
    """Call `work` for all items, and return the outcomes in the same order. Failures do not stop the others."""

    def attempt(item: K) -> Outcome[K, T]:
        try:
            return Outcome(item, work(item), None)
        except OrchestratorError as err:
            return Outcome(item, None, err)

    todo = list(items)
    if not todo:
        return ()
    with ThreadPoolExecutor(min(at_once, len(todo)), thread_name_prefix="host") as pool:
        return tuple(pool.map(attempt, todo))


def run_all[K, T](items: Iterable[K], work: Callable[[K], T], *, at_once: int = AT_ONCE) -> dict[K, T]:
    """Return item -> result of `work`. If some calls fail, raise the first error, with the others as notes."""
    outcomes = attempt_all(items, work, at_once=at_once)
    if errors := [outcome.error for outcome in outcomes if outcome.error]:
        raise merge_errors(errors)
    return {outcome.item: cast("T", outcome.value) for outcome in outcomes}


def merge_errors[E: OrchestratorError](errors: Sequence[E]) -> E:
    """Return the first error, with a note for each different message of the others."""
    first = errors[0]
    other_messages = dict.fromkeys(str(err) for err in errors if str(err) != str(first))
    for message in other_messages:
        first.add_note(message)
    return first


@dataclass(frozen=True, slots=True)
class TaskFailed:
    """The error of a submitted function or of an iterator, with the name that it was submitted under."""

    name: str
    error: Exception


class Workers:
    """Threads whose results arrive in one queue, so that a single loop can handle them. Use it as a context manager.

    For example, a drain submits its evictions, follows a watch of the pods, and takes whichever result comes next.

    There are up to `size` threads for submitted functions, and one for each followed iterator. They are daemon threads,
    so that a request without an answer does not keep the process alive.
    """

    def __init__(self, size: int) -> None:
        self._size = size
        self._results: queue.SimpleQueue[tuple[Literal["function", "iterator"], Any]] = queue.SimpleQueue()
        self._jobs: queue.SimpleQueue[tuple[str, Callable[[], Any]] | None] = queue.SimpleQueue()
        self._thread_count = 0
        self._outstanding = 0  # submitted functions whose result has not been taken yet
        self._sources = ExitStack()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self._sources.close()
        for _ in range(self._thread_count):
            self._jobs.put(None)  # tells one thread to exit

    def submit(self, name: str, work: Callable[[], Any]) -> None:
        """Run `work` in a thread. `take` returns its result, or TaskFailed."""
        self._outstanding += 1
        if self._thread_count < min(self._size, self._outstanding):
            self._thread_count += 1
            threading.Thread(target=self._run_submitted, name=f"worker-{self._thread_count}", daemon=True).start()
        self._jobs.put((name, work))

    def follow(self, name: str, source: AbstractContextManager[Iterator[Any]]) -> None:
        """Read `source` in a thread. `take` returns its items."""
        items = self._sources.enter_context(source)
        threading.Thread(target=self._forward_items, args=(name, items), name=name, daemon=True).start()

    def take(self, timeout_s: float) -> Any | None:
        """Return the next result or item; None after `timeout_s` seconds. 0 does not wait."""
        try:
            origin, item = self._results.get(timeout=timeout_s) if timeout_s > 0 else self._results.get_nowait()
        except queue.Empty:
            return None
        if origin == "function":
            self._outstanding -= 1
        return item

    def _run_submitted(self) -> None:
        while (job := self._jobs.get()) is not None:
            name, work = job
            try:
                result = work()
            except Exception as err:  # noqa: BLE001  the caller of `take` handles it
                result = TaskFailed(name, err)
            self._results.put(("function", result))

    def _forward_items(self, name: str, items: Iterator[Any]) -> None:
        try:
            for item in items:
                self._results.put(("iterator", item))
        except Exception as err:  # noqa: BLE001  the caller of `take` handles it
            self._results.put(("iterator", TaskFailed(name, err)))
