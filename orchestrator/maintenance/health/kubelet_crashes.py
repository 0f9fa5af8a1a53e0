"""Notice a kubelet that exits after each start, and quote its error. From outside, it looks like a closed port."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any

import msgspec

from orchestrator.cluster.facts.pod_logs import crash_message
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.clock import Clock
from orchestrator.engine.plan import Step
from orchestrator.errors import GoalNotReached, OrchestratorError
from orchestrator.maintenance.health.stopwatches import Stopwatches
from orchestrator.shell import script

KUBELET_STATE = define("kubelet state", script(__file__, "kubelet_state.sh"), 30.0)

#: A kubelet that has been crashing for this long is not expected to recover. Source: its unit has `RestartSec=10`.
GIVE_UP_AFTER_S = 60.0
#: A restarted kubelet has recovered once it has been running for this long.
_RECOVERED_AFTER_S = 30.0
#: A running kubelet with fewer restarts is not in a loop.
_MIN_RESTARTS = 2
#: Source: systemd, `service_sigchld_event`.
_EXITED = "Main process exited"
#: Source: klog's header begins with the severity. In the JSON format, only errors lack the field `v`.
_ERROR = re.compile(r'[EF]\d{4} |Error: |panic: |fatal error: |\{"ts":(?!.*"v":\d)')
#: Source: klog, `writeStringValue`: a value with line breaks is written as indented lines between `<` and `>`.
_LONG_VALUE = re.compile(r"=<\n(.*?)\n *>$", re.DOTALL | re.MULTILINE)
#: After a boot, the kubelet exits until the container runtime is up. Source: cri-client, `NewRemoteRuntimeService`.
_WAITS_FOR_RUNTIME = re.compile(r"validate service connection.*(?:Unavailable|DeadlineExceeded|not initialized)")


class KubeletCrash(msgspec.Struct, frozen=True):
    """A kubelet that does not stay up."""

    problem: str
    is_permanent: bool = False  # waiting longer will not help

    def error(self, node: str, recovery: str = "fix the cause, then resume the run") -> GoalNotReached:
        """Return the error that stops the run."""
        remedy = f"read its log on {node}: `journalctl -u kubelet -n 50`\n{recovery}"
        return GoalNotReached(self.problem, remedy=remedy)


@dataclass(frozen=True, slots=True)
class FailingKubelet:
    """One look at a kubelet that has exited recently."""

    is_running: bool  # systemd has just started it again
    will_restart: bool
    last_error: str  # "" if its log has none
    waits_for_runtime: bool


class KubeletCrashes:
    """Tracks for how long each step has seen its node's kubelet crash. Thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._crashing_time = Stopwatches()

    def observe(self, reader: ClusterReader, step: Step[Any]) -> KubeletCrash | None:
        """Return the crash of the node's kubelet; None if there is none, or the host does not respond."""
        try:
            kubelet = parse_failing_kubelet(reader.ask(step.node, KUBELET_STATE))
        except OrchestratorError:  # other checks decide whether hosts must respond
            kubelet = None
        now = self._clock.now()
        if kubelet is None or kubelet.waits_for_runtime:
            self._crashing_time.clear(step.id)
        elif not self._crashing_time.is_running(step.id):
            self._crashing_time.start(step.id, at=now)
        if kubelet is None:
            return None
        state = "is in a restart loop" if kubelet.will_restart else "has failed"
        problem = f"the kubelet on {step.node} {state}: {kubelet.last_error or 'its log shows no error'}"
        has_lasted = self._crashing_time.elapsed_s(step.id, now) >= GIVE_UP_AFTER_S
        return KubeletCrash(problem, is_permanent=has_lasted and not kubelet.is_running)


def parse_failing_kubelet(answer: str) -> FailingKubelet | None:
    """Parse the answer of `KUBELET_STATE`. Return None for a kubelet that is stable, stopped or not installed."""
    parts = sections(answer)
    unit = dict(line.partition("=")[::2] for line in parts.text("unit").splitlines())
    has_failed = unit.get("ActiveState") == "failed"
    is_running = not has_failed and not unit.get("SubState", "").startswith("auto-restart")
    if is_running:
        started_at_s = int(unit.get("ExecMainStartTimestampMonotonic") or 0) / 1e6
        running_s = float(parts.text("uptime") or "inf") - started_at_s
        restarts = int(unit.get("NRestarts") or 0)
        if unit.get("ActiveState") != "active" or restarts < _MIN_RESTARTS or abs(running_s) > _RECOVERED_AFTER_S:
            return None
    line = _last_error_line(parts.text("log"), is_running=is_running)
    return FailingKubelet(
        is_running,
        will_restart=not has_failed,
        last_error=crash_message(line),
        waits_for_runtime=_WAITS_FOR_RUNTIME.search(line) is not None,
    )


def _last_error_line(log: str, *, is_running: bool) -> str:
    """Return the last error before the kubelet's last exit."""
    if is_running:  # the errors of the present process did not end it
        log, _, _ = log.rpartition(_EXITED)
    log = _LONG_VALUE.sub(lambda value: '="{}"'.format("; ".join(map(str.strip, value[1].splitlines()))), log)
    return next((line for line in reversed(log.splitlines()) if _ERROR.match(line)), "")
