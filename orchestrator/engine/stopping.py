"""Requests to stop a run, by Ctrl-C or another signal.

A signal does not interrupt a step in the middle of a change. Its handler only records a request in a `Stop`, which the
runner and the steps check at points where it is safe to stop.
"""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Callable, Iterator
from typing import Any

from orchestrator.engine import runs
from orchestrator.engine.plan import Step

#: SIGHUP is for a lost terminal.
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Stop:
    """Counts requests to stop. Has no lock, so it is safe in threads and in signal handlers."""

    def __init__(self) -> None:
        self._requests: list[None] = []  # a counter: `append` is atomic, unlike `+= 1`
        self.running: dict[str, Step[Any]] = {}  # the steps in progress, by ID; the runner keeps this up to date
        self.terminated = False  # SIGTERM was one of the requests

    def request(self) -> None:
        """Ask to stop."""
        self._requests.append(None)

    @property
    def soft(self) -> bool:
        """At least one request: finish the running steps, and start no others."""
        return len(self._requests) > 0

    @property
    def hard(self) -> bool:
        """At least two requests: change nothing more."""
        return len(self._requests) > 1


@contextlib.contextmanager
def stopping(log: Callable[[Stop], None]) -> Iterator[Stop]:
    """Turn signals into requests to stop, and call `log` after each, to tell the operator what happens next.

    `log` runs in the signal handler, so it must not take a lock. SIGHUP stays ignored if this process was started with
    it ignored, as by `nohup`. SIGINT is always handled, although background jobs of scripts ignore it.

    Playbooks and rollouts run their commands as child processes. Such a child may get the same SIGTERM twice, from its
    parent and from systemd, so only the first one counts as a request. Source: systemd.kill(5), KillMode.
    """
    stop = Stop()
    playbook_run, _ = runs.playbook_step()
    rollout_key, _ = runs.rollout_member()
    is_child = bool(playbook_run or rollout_key)

    def handle(number: int, _frame: object) -> None:
        if number == signal.SIGTERM:
            is_duplicate = is_child and stop.terminated
            if is_duplicate:
                return
            stop.terminated = True
        stop.request()
        log(stop)

    ignored = {signal.SIGHUP} if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else set()
    previous = {number: signal.signal(number, handle) for number in SIGNALS if number not in ignored}
    try:
        yield stop
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


@contextlib.contextmanager
def interrupted_by_sigterm() -> Iterator[None]:
    """Treat SIGTERM like Ctrl-C, so that a command cleans up. A run itself handles both."""

    def interrupt(_number: int, _frame: object) -> None:
        raise KeyboardInterrupt

    before = signal.signal(signal.SIGTERM, interrupt)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)
