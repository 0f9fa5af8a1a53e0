"""Rate-limit log lines about long waits: show changes, and repeat the rest less and less often."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from orchestrator.engine.clock import Clock
from orchestrator.engine.events import Event

#: Two lines about the same wait are at least this far apart: in seconds, and as a share of the time waited so far.
MIN_GAP_S = 5.0
MIN_GAP_SHARE = 0.2
#: The time until an unchanged line is repeated. It doubles each time.
FIRST_REPEAT_S = 60.0
_STEP_CHANGES = frozenset({"step.started", "step.finished", "step.skipped", "step.failed"})
_NUMBER = re.compile(r"\d+")
#: Such as `41s` or `5m43s`. Durations change all the time, so they are ignored when lines are compared.
_DURATION = re.compile(r"\b(\d+(\.\d+)? ?(s|min|m|h|d))+\b")


@dataclass(frozen=True, slots=True)
class _Line:
    """The last line about a wait."""

    fingerprint: object  # what the line said, without the parts that change all the time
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
            event = replace(event, name="gate.waiting")  # both report the same health check, so they share one limit
        fields = event.fields
        key = _WaitKey(event.name, str(fields.get("node", "")))
        if event.name in _STEP_CHANGES:  # the node's waits are over
            self._last_lines = {other: line for other, line in self._last_lines.items() if other.node != key.node}
            return event
        if event.name == "drain.progress":
            return self._throttle_drain(event, key)
        if event.name in ("gate.waiting", "etcd.waiting"):
            reason = _DURATION.sub("", str(fields["why"]))
        elif event.name == "retry.scheduled":
            reason = _retry_reason(fields)
        else:
            return event
        now = self._clock.now()
        if not self._is_due(key, reason, now):
            return None
        self._record_shown(key, reason, now)
        return event

    def _throttle_drain(self, event: Event, key: _WaitKey) -> Event | None:
        pods_left = event.fields["left"]
        all_waits = event.fields["waiting"]
        lasting_waits = [wait for wait in all_waits if not wait.get("passing")]
        has_transient_waits = len(lasting_waits) < len(all_waits)
        last = self._last_lines.get(key)
        has_progressed = last is None or last.pods_left != pods_left
        if has_transient_waits and not has_progressed:
            return None  # wait for an event in which every pod has a lasting reason
        if pods_left:  # the last line of a drain, with no pods left, is always shown
            fingerprint = _drain_fingerprint(pods_left, lasting_waits)
            now = self._clock.now()
            if not self._is_due(key, fingerprint, now):
                return None
            self._record_shown(key, fingerprint, now, pods_left=pods_left)
        shown_waits = [self._explain_once(wait) for wait in lasting_waits]
        return replace(event, fields={**event.fields, "waiting": shown_waits})

    def _is_due(self, key: _WaitKey, fingerprint: object, now: float) -> bool:
        last = self._last_lines.get(key)
        if last is None:
            return True
        if fingerprint == last.fingerprint:
            gap_s = last.repeat_after_s
        elif key.event_name == "retry.scheduled":
            gap_s = 0.0  # a new error is shown at once
        else:
            gap_s = max(MIN_GAP_S, MIN_GAP_SHARE * (now - last.since))
        return now - last.shown_at >= gap_s

    def _record_shown(self, key: _WaitKey, fingerprint: object, now: float, pods_left: int = 0) -> None:
        last = self._last_lines.get(key)
        repeat_after_s = FIRST_REPEAT_S
        if last and fingerprint == last.fingerprint:
            repeat_after_s = 2 * last.repeat_after_s
        self._last_lines[key] = _Line(
            fingerprint,
            since=last.since if last else now,
            shown_at=now,
            repeat_after_s=repeat_after_s,
            pods_left=pods_left,
        )

    def _explain_once(self, wait: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the wait with all its details the first time, and later only up to the first semicolon."""
        reason = _drain_wait_reason(wait)
        if reason not in self._explained_reasons:
            self._explained_reasons.add(reason)
            return wait
        texts = {key: str(wait[key]).partition(";")[0] for key in ("why", "waiting_for") if key in wait}
        return {**wait, **texts}


def _retry_reason(fields: Mapping[str, Any]) -> str:
    if fields.get("api_down"):
        return "API down"
    # Details in parentheses, such as the request, vary during a single outage.
    reason, _, _details = _DURATION.sub("", str(fields["why"])).partition(" (")
    return reason


def _drain_fingerprint(pods_left: int, waits: Sequence[Mapping[str, Any]]) -> object:
    reasons = sorted(_drain_wait_reason(wait) for wait in waits)
    causes = sorted(_NUMBER.sub("", cause["says"]) for wait in waits for cause in wait.get("causes", ()))
    return (pods_left, *reasons, *causes)


def _drain_wait_reason(wait: Mapping[str, Any]) -> str:
    """Return what identifies a wait: the PDB that blocks it, or else its message without durations."""
    return str(wait["budget"] or _DURATION.sub("", str(wait["why"])))
