"""Progress on stderr as plain lines: one for each step, plus warnings and long waits."""

from __future__ import annotations

import contextlib
import math
import os
import re
import threading
from collections.abc import Callable, Mapping
from typing import Any, TextIO

from orchestrator.engine.actions import action_type
from orchestrator.engine.clock import Clock, SystemClock
from orchestrator.engine.events import Event
from orchestrator.engine.stopping import Stop
from orchestrator.messages.text import elapsed, printable_text, shorten
from orchestrator.output.colours import WARNING, for_stream
from orchestrator.output.pace import Pace
from orchestrator.output.progress import API_DOWN, RunProgress, position
from orchestrator.output.text import count

#: The note that the runner adds to an error, such as `wave 2, node-1, step 1/node-1/node.drain`.
_STEP_NOTE = re.compile(r"^wave \d+, (?P<node>.+), step \d+/(?P=node)/(?P<action>[a-z]+\.[a-z_]+).*?(?=: |$)")

#: What a drain can continue without.
_OPTIONAL_FEATURES = {
    "watch.budgets": "watching PDBs",
    "watch.replacements": "watching for replacement pods",
    "explain": "finding out which pods of a PDB are not Ready",
}

#: How many names a line of progress lists. The JSON events have all of them.
NAMES = 2
_MIN_SHOWN_WAIT_S = 2
_MAX_CAUSE_LENGTH = 76  # 80 columns with the indent
#: Events that are shown only with -v.
DETAILS = frozenset({"step.finished", "step.skipped", "step.progress", "kubeadm.said"})


def progress_line(drain: Mapping[str, Any]) -> str:
    """Describe the progress of a drain: `37 of 50 pods gone, 8 terminating (22s of grace left)`."""
    line = f"{drain['total'] - drain['left']} of {count(drain['total'], 'pod')} gone"
    if drain["leaving"]:
        line += f", {drain['leaving']} terminating"
        if drain["grace_left_s"] is not None:
            line += f" ({elapsed(drain['grace_left_s'])} of grace left)"
    return line


def waiting_line(wait: Mapping[str, Any], timeout_s: float | None = None) -> str:
    """Describe what some pods are waiting for: `Waiting for a new web pod to become Ready (41s of 5m)`."""
    line = f"Waiting for {wait['waiting_for']}" if wait.get("waiting_for") else f"Waiting: {wait['why']}"
    notes = []
    if wait["budget"]:  # the PDB that blocks these pods
        notes.append(wait["pods"][0] if wait["count"] == 1 else count(wait["count"], "pod"))
    if wait["for_s"] >= _MIN_SHOWN_WAIT_S:
        limit_s = wait.get("limit_s") or timeout_s
        notes.append(f"{elapsed(wait['for_s'])} of {elapsed(limit_s)}" if limit_s else elapsed(wait["for_s"]))
    return f"{line} ({', '.join(notes)})" if notes else line


def waiting_lines(drain: Mapping[str, Any]) -> list[str]:
    """Return an indented line for each thing that a drain is waiting for, with the causes that Kubernetes reports."""
    lines = []
    for wait in drain["waiting"]:
        lines.append(f"  {waiting_line(wait, drain.get('timeout_s'))}")
        lines += [f"    {shorten(cause['says'], _MAX_CAUSE_LENGTH)}" for cause in wait.get("causes", ())[:NAMES]]
    return lines


def wait_limit(left_s: float) -> str:
    """Say when a wait times out, in whole minutes until it is close: `at most 4m more`."""
    return f"at most {elapsed(60 * math.ceil(left_s / 60) if left_s > 60 else max(0, left_s))} more"


def _gate_waiting(fields: Mapping[str, Any]) -> str:
    limit = "" if fields.get("left_s") is None else f" ({wait_limit(fields['left_s'])})"
    return f"{fields['node']}: waiting{limit}: {fields['why']}"


def _step_started(fields: Mapping[str, Any]) -> str:
    return ": ".join(
        filter(None, [fields["node"], position(fields), step_label(fields["action"], fields.get("step", ""))])
    )


def _step_skipped(fields: Mapping[str, Any]) -> str:
    return f"{_step_started(fields)}: skipped ({fields['why']})"


def _step_finished(fields: Mapping[str, Any]) -> str:
    took_s = fields["took_s"]
    duration = f"{took_s:.1f}s" if took_s < 10 else elapsed(took_s)
    return f"{_step_started(fields)}: done in {duration}"


def _drain_progress(fields: Mapping[str, Any]) -> str:
    return "\n".join([f"{fields['node']}: {progress_line(fields)}", *waiting_lines(fields)])


def _drain_starting(fields: Mapping[str, Any]) -> str:
    workloads = ", ".join(f"{each['workload']} {each['ready']}/{each['before']}" for each in fields["workloads"])
    return f"{fields['node']}: new pods are not Ready yet: {workloads}"


def _defragmented(fields: Mapping[str, Any]) -> str:
    before = f"{fields['node']}: defragmented the database from {fields['before_bytes'] / 1e6:.1f} MB"
    if fields["after_bytes"] is None:
        return f"{before}; the member is not responding yet"
    return f"{before} to {fields['after_bytes'] / 1e6:.1f} MB"


#: Event -> its line, or a function that returns it. A line can use the event's fields and `size_mb`.
LINES: Mapping[str, str | Callable[[Mapping[str, Any]], str]] = {
    "step.started": _step_started,
    "step.progress": lambda f: f"{f['node']}: {f['doing']}" if f.get("doing") else "",
    "step.finished": _step_finished,
    "step.skipped": _step_skipped,
    "step.warning": "{node}: WARNING: {why}",
    "retry.scheduled": "{why}; retrying",
    "run.leftover": "{why}",
    "run.old": "{why}",
    "holds.unavailable": "{why}",
    "backups.unreadable": "{why}",
    "ssh.settings": "{why}",
    "status.waiting": "waiting: {why}",
    "lease.taken_over": "took over the cluster's lock from {holder} (run {from_run}), which stopped renewing it",
    "lease.lost": "lost the cluster's lock: {why}",
    "lease.in_doubt": "cannot renew the cluster's lock for {for_s}s now; pausing until the API server responds",
    "lease.kept": "could not release the cluster's lock: {why}; it expires in {until_s}s",
    "lease.unseen": "cannot take the cluster's lock ({why}); make sure that nobody else starts a run",
    "drain.progress": _drain_progress,
    "drain.degraded": lambda f: (
        f"{f['node']}: continuing without {_OPTIONAL_FEATURES.get(f['what'], f['what'])}: {f['why']}"
    ),
    "drain.group": lambda f: f"{f['node']}: next: {count(f['pods'], 'pod')} with {f['selector']}",
    "forecast.application": lambda f: f"{f['application']}: {f.get('verdict_text', f['verdict'])}: {f['why']}",
    "forecast.note": "{why}",
    "flag.unmatched": "warning: {why}",
    "drain.stopped": "{node}: {why}",
    "drain.reduced": "{node}: {why}",
    "drain.starting": _drain_starting,
    "drain.interrupting": lambda f: f"{f['node']}: deleting the pods of {', '.join(f['workloads'])} (--interrupt)",
    "kubeadm.said": "{node}: kubeadm: {line}",
    "gate.waiting": _gate_waiting,
    "etcd.waiting": "{node}: waiting: {why}",
    "etcd.snapshot": "{node}: snapshot verified ({size_mb:.1f} MB, {keys} keys)",
    "etcd.recovery": "{node}: recovery set encrypted ({size_mb:.1f} MB)",
    "etcd.drilled": lambda f: (
        f"{f['node']}: {'' if f['ok'] else 'WARNING: the test restore did not pass: '}{f['result']}"
    ),
    "etcd.stored": "{node}: stored and verified: {file} at {destination} ({size_mb:.1f} MB)",
    "etcd.removed": "{node}: removed {snapshot} from {destination}: {why}",
    "etcd.defragmented": _defragmented,
    "etcd.reserved": "{node}: WARNING: {why}",
    "rebuild.silent": "{node}: {why}",
    "probe.left": "{why}",
    "power.late": "starting the next stage, although these are not ready yet: {why}",
}


def line_of(event: Event) -> str:
    """Return the line for an event; "" if the event is only for programs."""
    line = LINES.get(event.name, "")
    fields = event.fields
    if callable(line):
        return line(fields)
    return line.format_map({**fields, "size_mb": fields.get("size_bytes", 0) / 1e6})


def step_label(action: str, step: str = "") -> str:
    """Return the label of an action. `step` is the ID of a step."""
    kind = action_type(action)
    if kind is None:
        return action
    if not kind.label_shows_id_suffix:
        return kind.label
    _wave_and_node, _, action_and_suffix = step.rpartition("/")
    _action, _, suffix = action_and_suffix.partition(":")
    return f"{kind.label} {suffix.replace(',', ', ')}".rstrip()


def _ongoing(action: str) -> str:
    """Return the action's progressive form, such as `draining`; "" if it has none."""
    kind = action_type(action)
    return kind.progress_label if kind else ""


def doing(action: str, node: str) -> str:
    """Describe a running action, such as `draining node-1`."""
    activity = _ongoing(action)
    return f"{activity} {node}" if activity else f'step "{step_label(action)}" on {node}'


def describe_failure_location(note: str) -> str:
    """Describe where a run failed. The runner notes it as `wave 2, node-1, step 1/node-1/node.drain`."""

    def describe(match: re.Match[str]) -> str:
        return f"{'while' if _ongoing(match['action']) else 'during'} {doing(match['action'], match['node'])}"

    return _STEP_NOTE.sub(describe, note)


def stopping_text(stop: Stop) -> str:
    """Describe the effect of a request to stop."""
    if stop.hard:
        return "stopping now"
    running = [doing(step.action, step.node) for step in tuple(stop.running.values())]
    what = f" ({', '.join(running)})" if running else ""
    return f"stopping as soon as it is safe{what}\nPress Ctrl-C again to stop immediately."


def notice(text: str) -> None:
    """Write a line to stderr unbuffered, because a signal can arrive in the middle of another line."""
    with contextlib.suppress(OSError):  # stderr is closed
        os.write(2, f"\n{printable_text(text)}\n".encode())


class Narrator:
    """Follows a run and chooses the lines to print. Repeated lines are dropped, and long waits shown less often."""

    def __init__(self, clock: Clock, *, verbose: bool) -> None:
        self.progress = RunProgress()
        self._clock = clock
        self._verbose = verbose
        self._rate_limit = Pace(clock)
        self._last_line = ""

    def follow(self, event: Event) -> None:
        """Update the progress."""
        self.progress = self.progress.after(event, self._clock.now())

    def line(self, event: Event) -> str:
        """Return the line to print for an event, or ""."""
        expected_outage = self.progress.is_expected_outage(event)
        if expected_outage:
            # All symptoms of the outage become the same event, so that they share one rate limit.
            event = Event("retry.scheduled", {"why": API_DOWN})
        shown = self._rate_limit.throttle(event)
        if shown is None or (shown.name in DETAILS and not self._verbose):
            return ""
        if shown.name == "drain.starting" and self.progress.node_count and not self._verbose:
            return ""  # a later step of this run waits for these pods
        line = f"{API_DOWN}; waiting for it to come back" if expected_outage else line_of(shown)
        if not line or line == self._last_line:
            return ""
        self._last_line = line
        return line


class Lines:
    """A sink that writes plain lines, for logs and for terminals that cannot move the cursor."""

    def __init__(self, stream: TextIO, clock: Clock | None = None, *, verbose: bool = False) -> None:
        self._stream = stream
        self._narrator = Narrator(clock or SystemClock(), verbose=verbose)
        self._lock = threading.Lock()
        self._headline = ""

    def emit(self, event: Event) -> None:
        """Show the event, unless it is only for programs."""
        with self._lock:
            self._narrator.follow(event)
            progress = self._narrator.progress
            if event.name == "step.started" and progress.node_count > 1:
                self._write_headline(f"{progress.activity()}: {progress.stage()}")
            if line := self._narrator.line(event):
                self.write(line, warning=event.level == "warning" and not progress.is_expected_outage(event))

    def _write_headline(self, headline: str) -> None:
        if headline != self._headline:
            self._headline = headline
            self.write(headline)

    def write(self, line: str, *, warning: bool = False) -> None:
        """Write a line, wrapped on a terminal. A closed stream must not stop the run."""
        with contextlib.suppress(OSError, ValueError):
            self._stream.write(for_stream(f"{line}\n", self._stream, WARNING if warning else None))
            self._stream.flush()
