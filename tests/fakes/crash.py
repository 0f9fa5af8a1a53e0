"""A simulated process that crashes at a chosen effect, lease request or journal write."""

import json
import os
import threading
from collections import Counter
from contextlib import contextmanager
from typing import NamedTuple

from tests.fakes.matrix import WHOLE, sample


class Crash(BaseException):
    """`kill -9`: none of the process's code runs afterwards."""


def _name(effect):
    """The kind of effect: its verb or, for a detached command on a host, the action of its step."""
    return effect[-1].rpartition("/")[2] if effect[0] == "start" and "/" in effect[-1] else effect[0]


class Death(NamedTuple):
    """Where a process dies.

    `kind` is effect, lease or write; `number` counts from 1 within it; `how` is `before` it took place, `after`, or,
    for writes only, `torn`: half of its bytes are on disk.
    """

    kind: str
    number: int
    how: str


class Life:
    """One process, from its start to its death.

    Args:
        death: Where it dies; None: it lives.
        then: What happens to the cluster right after the effect with that number.
        each: Is called after every effect.

    Attributes:
        effects: Every change of the cluster that took place, in order.
        counts: How many of each kind were attempted.
    """

    def __init__(self, death=None, *, then=None, each=lambda: None):
        self._death = death
        self._then = then or {}
        self._each = each
        self._lock = threading.RLock()
        self.effects = []
        self.counts = Counter()
        self.dead = False
        self._names = {}
        self._thread = threading.local()

    def check(self):
        """Raise Crash in any code that still runs after the process has died."""
        if self.dead:
            raise Crash

    @contextmanager
    def checking_effects(self, check):
        """Call `check` with each effect of this thread, before it takes place."""
        outer = getattr(self._thread, "check", None)
        self._thread.check = check
        try:
            yield
        finally:
            self._thread.check = outer

    def effect(self, what, change):
        if check := getattr(self._thread, "check", None):
            check(what)

        def noted():
            self.effects.append(what)
            return change()

        result = self._reach("effect", noted, name=_name(what))
        if then := self._then.get(len(self.effects)):
            then()
        self._each()
        return result

    def lease(self, change):
        return self._reach("lease", change)

    def write(self, fd, line):
        """Like `journal.synced`, but without the sync: these tests do not simulate power loss."""
        name = json.loads(line).get("kind")
        self._reach("write", lambda: os.write(fd, line), torn=lambda: os.write(fd, line[: len(line) // 2]), name=name)

    def points(self):
        """Return every point at which this process could have crashed."""
        hows = {"effect": ("before", "after"), "lease": ("before", "after"), "write": ("before", "torn", "after")}
        return [Death(kind, n, how) for kind in hows for n in range(1, self.counts[kind] + 1) for how in hows[kind]]

    def sampled(self, points=()):
        """Pick one of these (or all) crash points per kind of effect, request and record; all in a full matrix.

        A crash before a change equals one after the previous change, so it is only tried for the first.
        """
        points = [p for p in points or self.points() if WHOLE or p.how != "before" or p.number == 1]
        return sample(points, lambda p: (p.kind, p.how, self._names[p.kind, p.number]))

    def _reach(self, kind, change, torn=None, name=""):
        with self._lock:
            self.check()
            self.counts[kind] += 1
            self._names[kind, self.counts[kind]] = name
            dying = self._death is not None and (kind, self.counts[kind]) == self._death[:2]
            result = None
            if dying and self._death.how == "torn":
                torn()
            elif not dying or self._death.how == "after":
                result = change()
            if dying:
                self.dead = True
                raise Crash
            return result
