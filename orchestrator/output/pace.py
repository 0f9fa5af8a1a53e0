"""Rate-limit log lines about long waits: show changes, and repeat the rest less and less often."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from orchestrator.engine.clock import Clock
from orchestrator.engine.events import Event

#: Two lines about the same wait are at least this far apart: in seconds, and as a share of the time waited so far.
MIN_GAP_S = 5.0
MIN_GAP_SHARE = 0.2
#: The time until an unchanged line is repeated. It doubles each time.
FIRST_REPEAT_S = 60.0
#: Reasons that last only a moment, in events without the field `passing`.
TRANSIENT_REASONS = frozenset({"its turn", "the server's answer"})
_STEP_CHANGES = frozenset({"step.started", "step.finished", "step.skipped", "step.failed"})
_NUMBER = re.compile(r"\d+")
#: Such as `41s` or `5m43s`. Durations change all the time, so they are ignored when lines are compared.
_DURATION = re.compile(r"\b(\d+(\.\d+)? ?(s|min|m|h|d))+\b")


@dataclass(frozen=True, slots=True)
class _Line:
    """The last line about a wait."""

    content: object  # what the line said
    since: float  # when the wait began
    shown_at: float  # when the line was shown
    repeat_after_s: float  # the time until the line is repeated
    pods_left: int  # the pods that were left


@dataclass(frozen=True, slots=True)
class _WaitKey:
    """Identifies the reports about one wait."""

    event_name: str
    node: str


class Pace:
    """Decides which reports about the same wait are shown."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._last_lines: dict[_WaitKey, _Line] = {}
        self._explained_reasons: set[str] = set()

    def throttle(self, event: Event) -> Event | None:
        """Return the event in the form to show, and record it as shown; None to drop it."""
        if event.name == "step.waiting" and event.fields.get("action") == "cluster.gate":
            event = replace(event, name="gate.waiting")
        fields = event.fields
        wait = _WaitKey(event.name, str(fields.get("node", "")))
        if event.name in _STEP_CHANGES:
            self._last_lines = {key: line for key, line in self._last_lines.items() if key.node != wait.node}
            return event
        if event.name == "drain.progress":
            return self._throttle_drain(event, wait)
        if event.name in ("gate.waiting", "etcd.waiting"):
            reason = _DURATION.sub("", str(fields["why"]))
        elif event.name == "retry.scheduled":
            # Details in parentheses, such as the request, vary during a single outage.
            reason = "API down" if fields.get("api_down") else _DURATION.sub("", str(fields["why"])).partition(" (")[0]
        else:
            return event
        now = self._clock.now()
        if not self._is_due(wait, reason, now):
            return None
        self._record_shown(wait, reason, now)
        return event

    def _throttle_drain(self, event: Event, wait: _WaitKey) -> Event | None:
        fields = event.fields
        last = self._last_lines.get(wait)
        waiting = [w for w in fields["waiting"] if not _is_transient(w)]
        causes = sorted(_NUMBER.sub("", cause["says"]) for w in waiting for cause in w.get("causes", ()))
        content = (fields["left"], *sorted(_reason(w) for w in waiting), *causes)
        has_transient_waits = len(waiting) < len(fields["waiting"])
        if has_transient_waits and last and last.pods_left == fields["left"]:
            return None  # the next event has a lasting reason
        if fields["left"]:  # the last line of a drain, with no pods left, is always shown
            now = self._clock.now()
            if not self._is_due(wait, content, now):
                return None
            self._record_shown(wait, content, now, pods_left=fields["left"])
        return replace(event, fields={**fields, "waiting": [self._explain_once(w) for w in waiting]})

    def _is_due(self, wait: _WaitKey, content: object, now: float) -> bool:
        last = self._last_lines.get(wait)
        if last is None:
            return True
        if content == last.content:
            gap_s = last.repeat_after_s
        elif wait.event_name == "retry.scheduled":
            gap_s = 0.0  # a new error is shown at once
        else:
            gap_s = max(MIN_GAP_S, MIN_GAP_SHARE * (now - last.since))
        return now - last.shown_at >= gap_s

    def _record_shown(self, wait: _WaitKey, content: object, now: float, pods_left: int = 0) -> None:
        last = self._last_lines.get(wait)
        self._last_lines[wait] = _Line(
            content,
            since=last.since if last else now,
            shown_at=now,
            repeat_after_s=2 * last.repeat_after_s if last and content == last.content else FIRST_REPEAT_S,
            pods_left=pods_left,
        )

    def _explain_once(self, waiting: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the wait with all its details the first time, and later only up to the first semicolon."""
        reason = _reason(waiting)
        if reason not in self._explained_reasons:
            self._explained_reasons.add(reason)
            return waiting
        texts = {key: str(waiting[key]).partition(";")[0] for key in ("why", "waiting_for") if key in waiting}
        return {**waiting, **texts}


def _is_transient(waiting: Mapping[str, Any]) -> bool:
    return bool(waiting.get("passing", waiting["why"] in TRANSIENT_REASONS))


def _reason(waiting: Mapping[str, Any]) -> str:
    """Return what identifies a wait: the PDB that blocks it, or else its message without durations."""
    return str(waiting["budget"] or _DURATION.sub("", str(waiting["why"])))
