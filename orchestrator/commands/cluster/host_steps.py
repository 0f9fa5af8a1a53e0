"""The steps on hosts: record the stop, stop and start units and containers, and power off."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

import msgspec

from orchestrator import suggest
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.cluster.facts import (
    HOST_ACTIVITY,
    HOST_NOTES,
    RECORD_FILE,
    HostActivity,
    HostNotes,
    StopRecord,
    parse_activity,
    parse_notes,
)
from orchestrator.engine.host import check_result
from orchestrator.engine.plan import Blocked, Decision, Done, Facts, Needed, Params, Previous, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import GoalNotReached, HostUnreachable
from orchestrator.maintenance.poll import poll_until_clear
from orchestrator.shell import script
from orchestrator.text import elapsed, names, shorten

#: Source: core/v1, the default of `terminationGracePeriodSeconds`.
GRACE_S = 30
#: The delay before a host powers off. It lets the run finish, even if the run needs that host for its lock or for SSH.
POWEROFF_S = 10
FILE_S = 60.0
#: The longest quote from Kubernetes or from a log, in characters.
CAUSE = 120


def read_notes(reader: ClusterReader, host: str) -> HostNotes:
    """Read the record, the clock and the certificates of a host."""
    return parse_notes(host, reader.ask(host, HOST_NOTES, RECORD_FILE))


def read_activity(
    reader: ClusterReader, host: str, units: Sequence[str] = (), pods: Sequence[str] = ()
) -> HostActivity:
    """Read what runs on a host."""
    return parse_activity(host, reader.ask(host, HOST_ACTIVITY, " ".join(units), *pods))


def failing_unit(reader: ClusterReader, host: str, units: Sequence[str]) -> str:
    """Describe a unit that is not running, such as a kubelet that fails because of swap; "" if all are running."""
    activity = read_activity(reader, host, units)
    unit = next((unit for unit, state in activity.states.items() if state != "active"), "")
    if not unit:
        return ""
    problem = f"{unit} is {activity.states[unit]} (see journalctl -u {unit})"
    last_line = activity.last_lines.get(unit)
    return f"{problem}: {shorten(last_line, CAUSE)}" if last_line else problem


def _run(writer: ClusterWriter, step: Step[Any], run: StepContext, argv: Sequence[str], stdin: bytes = b"") -> None:
    run.guard()
    host = writer.host(step.node)
    done = host.run(argv, stdin=stdin, timeout_s=step.timeout_s or FILE_S, repeatable=True)
    check_result(host, done, remedy=f"fix the problem on {step.node}, then resume")
    writer.host(step.node)  # invalidates the cached facts about the host


def _shell(name: str, *words: str) -> list[str]:
    return ["sh", "-c", script(__file__, name), "sh", *words]


class WriteRecordParams(Params, frozen=True):
    """The record that the host keeps for the start."""

    ACTION = "power.record"

    record: StopRecord


class WriteRecord:
    """Store the record of the stop on a control plane node."""

    params = WriteRecordParams
    _WRITE = (
        'umask 077; mkdir -p "${1%/*}" && cat > "$1.new" && sync -d "$1.new" && mv "$1.new" "$1" && sync -d "${1%/*}"'
    )

    def probe(self, reader: ClusterReader, step: Step[WriteRecordParams]) -> Facts:
        return {"stored": read_notes(reader, step.node).record == step.params.record}

    def decide(self, facts: Facts, step: Step[WriteRecordParams], previous: Previous) -> Decision:
        return Done("stored") if facts["stored"] else Needed(RECORD_FILE)

    def apply(self, writer: ClusterWriter, step: Step[WriteRecordParams], facts: Facts, run: StepContext) -> None:
        _run(writer, step, run, ["sh", "-c", self._WRITE, "sh", RECORD_FILE], msgspec.json.encode(step.params.record))


class ForgetRecordParams(Params, frozen=True):
    """The record of any stop."""

    ACTION = "power.forget"


class ForgetRecord:
    """Remove the record of the stop from a control plane node."""

    params = ForgetRecordParams

    def probe(self, reader: ClusterReader, step: Step[ForgetRecordParams]) -> Facts:
        return {"stored": read_notes(reader, step.node).record is not None}

    def decide(self, facts: Facts, step: Step[ForgetRecordParams], previous: Previous) -> Decision:
        return Needed(RECORD_FILE) if facts["stored"] else Done("there is none")

    def apply(self, writer: ClusterWriter, step: Step[ForgetRecordParams], facts: Facts, run: StepContext) -> None:
        _run(writer, step, run, ["rm", "-f", "--", RECORD_FILE])


class HaltParams(Params, frozen=True):
    """What stops on a host."""

    ACTION = "power.halt"

    units: tuple[str, ...] = ()
    pods: tuple[tuple[str, int], ...] = ()  # `namespace/name`, and its grace period in seconds
    others: bool = False  # also stop all other pods, except `spared`
    spared: tuple[str, ...] = ()
    patience_s: int = GRACE_S  # for units, and for the other pods


class Halt:
    """Stop units so that they stay stopped across reboots. Then stop the containers of pods."""

    params = HaltParams

    def probe(self, reader: ClusterReader, step: Step[HaltParams]) -> Facts:
        params = step.params
        host = read_activity(reader, step.node, params.units, [*dict(params.pods), *params.spared])
        known = {container for containers in host.pods.values() for container in containers}
        ending = dict.fromkeys(host.containers - known if params.others else (), params.patience_s)
        ending |= {container: grace_s for pod, grace_s in params.pods for container in host.pods[pod]}
        return {
            "units": [u for u in params.units if u not in host.held or host.states[u] not in ("inactive", "failed")],
            "pods": [pod for pod, _ in params.pods if host.pods[pod]],
            "containers": ending,
            "runtime": bool(host.client),
        }

    def decide(self, facts: Facts, step: Step[HaltParams], previous: Previous) -> Decision:
        """Done when none of it runs. A runtime that does not respond may still have containers."""
        if (step.params.pods or step.params.others) and not facts["runtime"]:
            return Blocked(
                f"{step.node}: neither crictl nor ctr can reach a container runtime",
                f"on {step.node}: start the runtime, or install crictl (package cri-tools) and set /etc/crictl.yaml",
            )
        if not facts["units"] and not facts["containers"]:
            return Done("stopped")
        return Needed(names([*facts["units"], *facts["pods"]], 3) or "other pods", again=True)

    def apply(self, writer: ClusterWriter, step: Step[HaltParams], facts: Facts, run: StepContext) -> None:
        # To timeout(1), 0 means no limit.
        containers = (f"{container}={max(1, grace_s)}" for container, grace_s in facts["containers"].items())
        _run(writer, step, run, _shell("halt.sh", " ".join(facts["units"]), str(step.params.patience_s), *containers))


class UnmountParams(Params, frozen=True):
    """All volumes of storage systems."""

    ACTION = "power.unmount"


class Unmount:
    """Sync and unmount the volumes of pods that were not deleted."""

    params = UnmountParams

    def probe(self, reader: ClusterReader, step: Step[UnmountParams]) -> Facts:
        return {"mounts": list(read_activity(reader, step.node).mounts)}

    def decide(self, facts: Facts, step: Step[UnmountParams], previous: Previous) -> Decision:
        return Needed(f"mounted: {len(facts['mounts'])}") if facts["mounts"] else Done("none is mounted")

    def apply(self, writer: ClusterWriter, step: Step[UnmountParams], facts: Facts, run: StepContext) -> None:
        _run(writer, step, run, _shell("unmount.sh"))


class FlushParams(Params, frozen=True):
    """All file systems of the host."""

    ACTION = "power.flush"

    poweroff: bool = False


class Flush:
    """Sync the disks, so that the power can be cut. With `poweroff`, also schedule the power-off."""

    params = FlushParams
    #: Source: systemd.timer(5): by default a timer may be a minute late.
    _POWEROFF = (
        "sync; systemctl is-active --quiet orchestrator-poweroff.timer || systemd-run --collect"
        f" --unit=orchestrator-poweroff --on-active={POWEROFF_S} --timer-property=AccuracySec=1 systemctl poweroff"
    )

    def __init__(self) -> None:
        self._flushed: set[str] = set()

    def probe(self, reader: ClusterReader, step: Step[FlushParams]) -> Facts:
        """Check whether the host is about to power off. After an interruption, it may already be off."""
        try:
            return {"leaves": step.params.poweroff and read_notes(reader, step.node).powers_off, "away": ""}
        except HostUnreachable as err:
            return {"leaves": False, "away": str(err)}

    def decide(self, facts: Facts, step: Step[FlushParams], previous: Previous) -> Decision:
        if step.params.poweroff:
            if facts["away"] and step.id not in previous:
                return Blocked(facts["away"], str(suggest.orchestrator("hosts check", step.node)))
            if facts["leaves"] or facts["away"]:
                return Done("powering off")
            return Needed(f"then power off after {POWEROFF_S}s")
        return Done("synced") if step.id in self._flushed else Needed("so that the power can be cut")

    def apply(self, writer: ClusterWriter, step: Step[FlushParams], facts: Facts, run: StepContext) -> None:
        _run(writer, step, run, ["sh", "-c", self._POWEROFF] if step.params.poweroff else ["sync"])
        self._flushed.add(step.id)


class WakeParams(Params, frozen=True):
    """What starts on a host."""

    ACTION = "power.wake"

    units: tuple[str, ...]


class Wake:
    """Start units, even if a stop has blocked them. Later steps wait until they are healthy."""

    params = WakeParams

    def probe(self, reader: ClusterReader, step: Step[WakeParams]) -> Facts:
        host = read_activity(reader, step.node, step.params.units)
        return {"down": [u for u, state in host.states.items() if u in host.held or state in ("inactive", "failed")]}

    def decide(self, facts: Facts, step: Step[WakeParams], previous: Previous) -> Decision:
        if not facts["down"]:
            return Done("started")
        if step.id in previous:
            return Needed(f"{', '.join(facts['down'])} does not start; see journalctl -u {facts['down'][0]}")
        return Needed(", ".join(facts["down"]))

    def apply(self, writer: ClusterWriter, step: Step[WakeParams], facts: Facts, run: StepContext) -> None:
        _run(writer, step, run, _shell("wake.sh", " ".join(facts["down"])))


class AwaitServerParams(Params, frozen=True):
    """The host's own API server."""

    ACTION = "power.server"

    units: tuple[str, ...] = ()  # all that were started on the host


class AwaitServer:
    """Wait until a control plane node's API server is ready, which requires an etcd quorum."""

    params = AwaitServerParams

    def probe(self, reader: ClusterReader, step: Step[AwaitServerParams]) -> Facts:
        problem = parse_api(reader.ask(step.node, queries.API, "0"))[0]
        return {"problem": problem and (failing_unit(reader, step.node, step.params.units) or problem)}

    def decide(self, facts: Facts, step: Step[AwaitServerParams], previous: Previous) -> Decision:
        if not facts["problem"]:
            return Done("ready")
        return Needed(facts["problem"] if previous else "until it is ready")

    def apply(self, writer: ClusterWriter, step: Step[AwaitServerParams], facts: Facts, run: StepContext) -> None:
        problem = poll_until_clear(run, lambda: self.probe(writer, step)["problem"], step.timeout_s or math.inf)
        if problem:
            # A kubelet that started without an API server may ignore a changed manifest: see `maintenance/components/kubelet.sh`.
            raise GoalNotReached(
                f"{step.node}: the API server is not ready after {elapsed(step.timeout_s or 0)}: {problem}",
                remedy="fix the cause, then resume\n"
                f"if you change a manifest, first run this on {step.node}: systemctl restart kubelet",
            )
