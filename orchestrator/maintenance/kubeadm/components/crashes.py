"""Notice a unit or a static pod that exits after each start, and quote its error.

From outside, such a component looks like a closed port or a slow node. A step stops early only if waiting cannot help:
systemd has given up on the unit, or the component exits with the same error as a minute ago, and that error is its own.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import Any

import msgspec

from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE
from orchestrator.cluster.facts.pod_logs import crash_message, fatal_error, last_error_line
from orchestrator.cluster.facts.sections import Section, Sections, define, sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.clock import Clock
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import History, Plan, Step
from orchestrator.errors import GoalNotReached, OrchestratorError
from orchestrator.shell import script

COMPONENT_STATE = define("component state", script(__file__, "component_state.sh"), 30.0)

_RUNTIMES = ("containerd", "crio")
#: Each component needs those before it, so the first one that fails is the cause.
NODE_COMPONENTS = (*_RUNTIMES, "kubelet", "k3s", "rke2")
API_COMPONENTS = ("etcd", "kube-apiserver")
ALL_COMPONENTS = (*NODE_COMPONENTS, "etcd", *CONTROL_PLANE)

#: A component that still crashes after this long is not expected to recover. Source: the units restart after 5 or 10 s,
#: and the kubelet restarts a container after 10, 20, 40 s and so on.
GIVE_UP_AFTER_S = 60.0
#: A restarted component has recovered once it has been running for this long.
_RECOVERED_AFTER_S = 30.0
#: A running unit with fewer restarts is not in a loop.
_MIN_RESTARTS = 2
#: Steps poll faster than this, but the host is busy starting.
_LOOK_EVERY_S = 5.0
#: Source: systemd, `service_sigchld_event`.
_EXITED = "Main process exited"
#: Source: klog, `writeStringValue`: a value with line breaks is written as indented lines between `<` and `>`.
_LONG_VALUE = re.compile(r"=<\n(.*?)\n *>$", re.DOTALL | re.MULTILINE)
#: After a boot, the kubelet exits until the container runtime is up. Source: cri-client, `NewRemoteRuntimeService`.
_WAITS_FOR_RUNTIME = re.compile(r"validate service connection.*(?:Unavailable|DeadlineExceeded|not initialized)")
#: Errors that end once etcd, an API server or the network is up, or the previous process has exited.
#: Source: Go's `net` and `context`; kube-apiserver exits after 20 s without etcd, or if a post-start hook is too slow;
#: an API server that has just started denies requests; a component exits when it loses its leader Lease.
_WAITS_FOR_OTHERS = re.compile(
    r"timed out|i/o timeout|timeout exceeded|deadline ?exceeded|context canceled|connection re(?:fused|set)|\bEOF\b"
    r"|no route to host|network is unreachable|no such host|no default routes|cannot assign requested address"
    r"|address already in use|unavailable|not ready|etcdserver: |PostStartHook|forbidden|leader ?election lost",
    re.IGNORECASE,
)


class Crash(msgspec.Struct, frozen=True):
    """A component that does not stay up."""

    problem: str
    component: str
    log_command: str  # for its host
    is_permanent: bool = False  # waiting longer will not help

    def explain(self, problems: list[str]) -> list[str]:
        """Put the crash before a step's problems. That of the kubelet or the runtime causes them all."""
        return [self.problem] if self.component in NODE_COMPONENTS else [self.problem, *problems]

    def error(self, node: str, recovery: str = "fix the cause, then resume the run") -> GoalNotReached:
        """Return the error that stops the run."""
        return GoalNotReached(self.problem, remedy=f"read its log on {node}: `{self.log_command}`\n{recovery}")


@dataclass(frozen=True, slots=True, kw_only=True)
class FailingComponent:
    """One look at a component that has exited recently."""

    component: str
    log_command: str
    attempt: str  # changes with each start
    last_error: str  # "" if its log has none
    is_own_fault: bool  # it was not killed, and does not wait for another component
    is_running: bool = False  # systemd has just started it again
    will_restart: bool = True

    def describe(self, node: str) -> str:
        """Return the message, with the component's own error."""
        name = "the kubelet" if self.component == "kubelet" else self.component
        state = "is in a restart loop" if self.will_restart else "has failed"
        return f"{name} on {node} {state}: {self.last_error or 'its log shows no error'}"


@dataclass(slots=True)
class _Streak:
    """A component's exits with one error."""

    error: str  # without numbers, such as times and process IDs
    since: float
    seen_at: float
    attempt: str  # the last one that has ended
    is_permanent: bool = False


@dataclass(slots=True)
class _Observations:
    """What one step has seen."""

    looked_at: float = float("-inf")
    crash: Crash | None = None
    streaks: dict[str, _Streak] = field(default_factory=dict)  # by component


class CrashWatch:
    """Tracks for how long each step has seen the components of its node crash. Thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._by_step: dict[str, _Observations] = {}
        self._mutex = threading.Lock()

    def observe(self, reader: ClusterReader, step: Step[Any], components: Collection[str]) -> Crash | None:
        """Return the first of these components that crashes; None if none does, or the host does not respond."""
        with self._mutex:
            seen = self._by_step.setdefault(step.id, _Observations())
        if self._clock.now() - seen.looked_at < _LOOK_EVERY_S:
            return seen.crash
        failures = read_failures(reader, step.node, components)
        now = seen.looked_at = self._clock.now()
        cause = next(iter(failures), None)
        for component, streak in tuple(seen.streaks.items()):
            is_cause = cause is not None and cause.component == component
            if not is_cause and now - streak.seen_at >= _RECOVERED_AFTER_S:
                del seen.streaks[component]
        seen.crash = None
        if cause:
            is_permanent = _extend_streak(seen.streaks, cause, now)
            seen.crash = Crash(cause.describe(step.node), cause.component, cause.log_command, is_permanent)
        return seen.crash


def _extend_streak(streaks: dict[str, _Streak], failure: FailingComponent, now: float) -> bool:
    """Record a failure, and return whether it is permanent."""
    if failure.will_restart and not failure.is_own_fault:
        streaks.pop(failure.component, None)
        return False
    error = re.sub(r"\d+", "", failure.last_error)
    streak = streaks.get(failure.component)
    if failure.is_running:  # it may stay up this time
        if streak:
            streak.seen_at = now
        return False
    if streak is None or streak.error != error:
        streak = streaks[failure.component] = _Streak(error, since=now, seen_at=now, attempt=failure.attempt)
    streak.seen_at = now
    # An old exit proves nothing: the user may have fixed the cause, and the next start can be five minutes away.
    is_confirmed = failure.attempt != streak.attempt or not failure.will_restart
    streak.attempt = failure.attempt
    streak.is_permanent |= is_confirmed and now - streak.since >= GIVE_UP_AFTER_S
    return streak.is_permanent


def explain_api_outage(reader: ClusterReader, plan: Plan, history: History) -> list[str]:
    """Return what crashes on the control plane nodes that a run has worked on, if it checks their health."""
    checked = {step.node for step in plan.steps() if step.action == "cluster.gate"}
    started = {step.node for step in plan.steps() if step.id in history}
    nodes = [node for node in plan.control_planes if node in checked and node in started]
    failures = run_all(nodes, lambda node: read_failures(reader, node, (*NODE_COMPONENTS, *API_COMPONENTS)))
    return [of_node[0].describe(node) for node, of_node in failures.items() if of_node]


def read_failures(reader: ClusterReader, node: str, components: Collection[str]) -> list[FailingComponent]:
    """Return those of these components that are failing, causes first; none if the host does not respond."""
    try:
        answer = reader.ask(node, COMPONENT_STATE)
    except OrchestratorError:  # other checks decide whether hosts must respond
        return []
    return [failure for failure in parse_failures(answer) if failure.component in components]


def parse_failures(answer: str) -> list[FailingComponent]:
    """Parse the answer of `COMPONENT_STATE`. Leave out what is stable, stopped or not installed."""
    parts = sections(answer)
    failures = [*_unit_failures(parts), *_pod_failures(parts)]
    return [failure for component in ALL_COMPONENTS for failure in failures if failure.component == component]


def _unit_failures(parts: Sections) -> Iterator[FailingComponent]:
    logs = {section.fields[0]: section.text for section in parts.get("log", ())}
    uptime_s = float(parts.text("uptime") or "inf")
    by_role: dict[str, list[FailingComponent | None]] = {}
    for section in parts.get("unit", ()):
        component, unit = section.fields
        role = "runtime" if component in _RUNTIMES else component
        by_role.setdefault(role, []).append(_unit_failure(section, logs.get(unit, ""), uptime_s))
    for of_each_unit in by_role.values():
        if all(of_each_unit):  # otherwise it may be a leftover, such as `k3s` next to a working `k3s-agent`
            yield from filter(None, of_each_unit)


def _unit_failure(section: Section, log: str, uptime_s: float) -> FailingComponent | None:
    component, unit = section.fields
    state = dict(line.partition("=")[::2] for line in section.text.splitlines())
    has_failed = state.get("ActiveState") == "failed"
    is_running = not has_failed and not state.get("SubState", "").startswith("auto-restart")
    restarts = int(state.get("NRestarts") or 0)
    if is_running:
        running_s = uptime_s - int(state.get("ExecMainStartTimestampMonotonic") or 0) / 1e6
        if state.get("ActiveState") != "active" or restarts < _MIN_RESTARTS or abs(running_s) > _RECOVERED_AFTER_S:
            return None
    log = _log_of_last_exit(log, is_running=is_running)
    line = last_error_line(log)
    # No timeout or probe kills the kubelet, so it needs no fatal error as proof.
    is_own_fault = not _WAITS_FOR_RUNTIME.search(line) if component == "kubelet" else _is_own_fault(log)
    return FailingComponent(
        component=component,
        log_command=f"journalctl -u {unit} -n 50",
        attempt=str(restarts),
        last_error=fatal_error(log) or crash_message(line),
        is_own_fault=is_own_fault,
        is_running=is_running,
        will_restart=not has_failed,
    )


def _log_of_last_exit(log: str, *, is_running: bool) -> str:
    """Return the part of a unit's log that comes from the process that has exited last, one entry on each line."""
    *exited, latest = log.split(_EXITED)
    # The errors of a running process did not end it. Those of an exited one may be logged after systemd's message.
    own = "".join(exited[-1:]) + ("" if is_running else latest)
    return _LONG_VALUE.sub(lambda value: '="{}"'.format("; ".join(map(str.strip, value[1].splitlines()))), own)


def _pod_failures(parts: Sections) -> Iterator[FailingComponent]:
    for section in parts.get("crashed", ()):
        if error := fatal_error(section.text):  # otherwise the kubelet has stopped it, as after a new manifest
            component, log_file = section.fields
            yield FailingComponent(
                component=component,
                log_command=f"tail -n 50 {log_file}",
                attempt=log_file,  # each container has its own
                last_error=error,
                is_own_fault=_is_own_fault(section.text),
            )


def _is_own_fault(log: str) -> bool:
    error = fatal_error(log, shortened=False)
    return bool(error) and not _WAITS_FOR_OTHERS.search(error)
