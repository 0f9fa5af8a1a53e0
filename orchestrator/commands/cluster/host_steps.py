"""The steps of `cluster stop` and `cluster start` on hosts: stop and start units and containers, and power off.

The "record" is a file on the control plane nodes, in which the stop saves the cluster's state for the start.
A stopped unit is "held": a systemd drop-in keeps it from starting again at boot.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

import msgspec

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.cluster.facts import (
    HOST_ACTIVITY,
    HOST_POWER_FACTS,
    RECORD_FILE,
    HostActivity,
    HostPowerFacts,
    StopRecord,
    parse_activity,
    parse_power_facts,
)
from orchestrator.engine.actions import Converge, RunOnce, StepContext, Wait
from orchestrator.engine.clock import Clock
from orchestrator.engine.plan import Blocked, Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.errors import GoalNotReached, HostUnreachable
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed, names, shorten
from orchestrator.shell import invocation, script

#: Source: core/v1, the default of `terminationGracePeriodSeconds`.
GRACE_S = 30
#: The delay before a host powers off. It lets the run finish, even if the run needs that host for its lock or for SSH.
POWEROFF_S = 10
#: For `--timeout 0`. A command on a host needs a finite limit, so it gets a week.
_NO_LIMIT_S = 7 * 24 * 3600.0
#: The longest quote from Kubernetes or from a log, in characters.
MAX_CAUSE_LENGTH = 120
_STOPPED_STATES = ("inactive", "failed")
#: A restarted unit still counts as failing for this long.
_RECENT_FAILURE_S = 10.0


def read_power_facts(reader: ClusterReader, host: str) -> HostPowerFacts:
    """Read the record, the clock and the certificates of a host."""
    return parse_power_facts(host, reader.ask(host, HOST_POWER_FACTS, RECORD_FILE))


def read_activity(
    reader: ClusterReader, host: str, units: Sequence[str] = (), pods: Sequence[str] = ()
) -> HostActivity:
    """Read what runs on a host."""
    return parse_activity(host, reader.ask(host, HOST_ACTIVITY, " ".join(units), *pods))


class UnitFailures:
    """Finds units that fail, such as a kubelet on a host with swap.

    Source: systemd.service(5): a simple service is active from each restart until its process exits. So a single look
    can miss a unit that keeps failing.
    """

    def __init__(self) -> None:
        self._latest: dict[str, tuple[str, float]] = {}  # host -> its failure, and when that was last seen

    def describe(self, reader: ClusterReader, clock: Clock, host: str, units: Sequence[str]) -> str:
        """Describe a unit that is not running, or was not a moment ago; "" if there is none."""
        if failure := _stopped_unit(read_activity(reader, host, units)):
            self._latest[host] = failure, clock.now()
            return failure
        failure, seen_at = self._latest.get(host, ("", -math.inf))
        return failure if clock.now() - seen_at < _RECENT_FAILURE_S else ""


def _stopped_unit(activity: HostActivity) -> str:
    unit = next((unit for unit, state in activity.states.items() if state != "active"), "")
    if not unit:
        return ""
    problem = f"{unit} is {activity.states[unit]} (see journalctl -u {unit})"
    last_line = activity.last_lines.get(unit)
    return f"{problem}: {shorten(last_line, MAX_CAUSE_LENGTH)}" if last_line else problem


def _run(writer: ClusterWriter, step: Step[Any], run: StepContext, argv: Sequence[str], stdin: bytes = b"") -> None:
    run.guard()
    remedy = f"fix the problem on {step.node}, then resume"
    run_command(writer, step.node, argv, stdin=stdin, timeout_s=step.timeout_s or _NO_LIMIT_S, remedy=remedy)


class WriteRecord(Converge):
    """Store the record of the stop on a control plane node."""

    name = "power.record"
    label = "record the cluster's state"
    quick = True

    class Params(StepParams, frozen=True):
        """The record that the host keeps for the start."""

        record: StopRecord

    class Facts(StepFacts, frozen=True, kw_only=True):
        stored: bool

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(stored=read_power_facts(reader, step.node).record == step.params.record)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        return Done("stored") if facts.stored else Needed(RECORD_FILE)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        argv = invocation(script(__file__, "write_record.sh"), file=RECORD_FILE)
        _run(writer, step, run, argv, stdin=msgspec.json.encode(step.params.record))


class ForgetRecord(Converge):
    """Remove the record of the stop from a control plane node."""

    name = "power.forget"
    label = "remove the record"
    quick = True

    class Params(StepParams, frozen=True):
        """The record of any stop."""

    class Facts(StepFacts, frozen=True, kw_only=True):
        stored: bool

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(stored=read_power_facts(reader, step.node).record is not None)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        return Needed(RECORD_FILE) if facts.stored else Done("there is none")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        _run(writer, step, run, ["rm", "-f", "--", RECORD_FILE])


def _is_held_stopped(unit: str, activity: HostActivity) -> bool:
    return unit in activity.held and activity.states[unit] in _STOPPED_STATES


class Halt(Converge):
    """Stop units so that they stay stopped across reboots. Then stop the containers of pods."""

    name = "power.halt"
    label = "stop"  # shown with the suffix of the step's ID, as in "stop etcd"
    progress_label = "stopping pods and services on"  # followed by the host's name
    label_shows_id_suffix = True

    class Params(StepParams, frozen=True):
        """What stops on a host."""

        units: tuple[str, ...] = ()
        pods: tuple[tuple[str, int], ...] = ()  # `namespace/name`, and its grace period in seconds
        stop_other_pods: bool = msgspec.field(default=False, name="others")  # all of them, except `spared`
        spared: tuple[str, ...] = ()
        wait_limit_s: int = msgspec.field(default=GRACE_S, name="patience_s")  # for units, and for the other pods

    class Facts(StepFacts, frozen=True, kw_only=True):
        units_to_stop: list[str] = msgspec.field(name="units")  # those that run, or could start
        running_pods: list[str] = msgspec.field(name="pods")
        grace_s_by_container: dict[str, int] = msgspec.field(name="containers")  # those that run, by ID
        runtime_reachable: bool = msgspec.field(name="runtime")

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        params = step.params
        listed_pods = list(dict(params.pods))
        # The spared pods are queried too, so that their containers can be told from those of the other pods.
        activity = read_activity(reader, step.node, params.units, [*listed_pods, *params.spared])
        return self.Facts(
            units_to_stop=[unit for unit in params.units if not _is_held_stopped(unit, activity)],
            running_pods=[pod for pod, _ in params.pods if activity.pods[pod]],
            grace_s_by_container=self._containers_to_stop(params, activity),
            runtime_reachable=bool(activity.client),
        )

    def _containers_to_stop(self, params: Params, activity: HostActivity) -> dict[str, int]:
        grace_s_by_container: dict[str, int] = {}
        if params.stop_other_pods:
            listed_or_spared = {container for containers in activity.pods.values() for container in containers}
            other_containers = activity.containers - listed_or_spared
            grace_s_by_container = dict.fromkeys(other_containers, params.wait_limit_s)
        for pod, grace_s in params.pods:
            grace_s_by_container |= dict.fromkeys(activity.pods[pod], grace_s)
        return grace_s_by_container

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the units and containers have stopped. An unreachable runtime may still have containers."""
        stops_pods = bool(step.params.pods) or step.params.stop_other_pods
        if stops_pods and not facts.runtime_reachable:
            return Blocked(
                f"{step.node}: neither crictl nor ctr can reach a container runtime",
                f"on {step.node}: start the runtime, or install crictl (package cri-tools) and set /etc/crictl.yaml",
            )
        if not facts.units_to_stop and not facts.grace_s_by_container:
            return Done("stopped")
        return Needed(names([*facts.units_to_stop, *facts.running_pods], 3) or "other pods", again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        # At least 1 s: the script uses timeout(1), to which 0 means no limit.
        containers = (f"{container}={max(1, grace_s)}" for container, grace_s in facts.grace_s_by_container.items())
        units = " ".join(facts.units_to_stop)
        wait_limit_s = str(step.params.wait_limit_s)
        halt = script(__file__, "halt.sh")
        _run(writer, step, run, invocation(halt, units=units, wait_limit_s=wait_limit_s, containers=containers))


class Unmount(Converge):
    """Sync and unmount the volumes of pods that were not deleted."""

    name = "power.unmount"
    label = "unmount volumes"
    progress_label = "unmounting volumes on"

    class Params(StepParams, frozen=True):
        """All volumes of storage systems."""

    class Facts(StepFacts, frozen=True, kw_only=True):
        mounts: list[str]

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(mounts=list(read_activity(reader, step.node).mounts))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        return Needed(f"mounted: {len(facts.mounts)}") if facts.mounts else Done("none is mounted")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        _run(writer, step, run, invocation(script(__file__, "unmount.sh")))


class Flush(RunOnce):
    """Sync the disks, so that the power can be cut. With `poweroff`, also schedule the power-off."""

    name = "power.flush"
    label = "sync disks"
    quick = True

    class Params(StepParams, frozen=True):
        """All file systems of the host."""

        poweroff: bool = False

    class Facts(StepFacts, frozen=True, kw_only=True):
        poweroff_scheduled: bool = msgspec.field(name="leaves")
        connection_error: str = msgspec.field(name="away")

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        """Check whether the host is about to power off. After an interruption, it may already be off."""
        try:
            is_scheduled = step.params.poweroff and read_power_facts(reader, step.node).powers_off
        except HostUnreachable as err:
            return self.Facts(poweroff_scheduled=False, connection_error=str(err))
        return self.Facts(poweroff_scheduled=is_scheduled, connection_error="")

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if not step.params.poweroff:
            return Needed("so that the power can be cut")
        was_attempted = step.id in history
        is_already_off = was_attempted and bool(facts.connection_error)
        if facts.poweroff_scheduled or is_already_off:
            return Done("powering off")
        if facts.connection_error:
            return Blocked(facts.connection_error, str(suggest.orchestrator("hosts check", step.node)))
        return Needed(f"then power off after {POWEROFF_S}s")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        poweroff_argv = invocation(script(__file__, "power_off.sh"), delay_s=str(POWEROFF_S))
        _run(writer, step, run, poweroff_argv if step.params.poweroff else ["sync"])

    def result(self, facts: Facts, step: Step[Any]) -> str:
        return "powering off" if step.params.poweroff else "synced"


class StartUnits(Converge):
    """Start units, even if a stop's drop-in holds them. Later steps wait until they are healthy."""

    name = "power.wake"
    label = "start"
    progress_label = "starting services on"
    label_shows_id_suffix = True
    quick = True

    class Params(StepParams, frozen=True):
        """What starts on a host."""

        units: tuple[str, ...]

    class Facts(StepFacts, frozen=True, kw_only=True):
        down: list[str]  # the units that are not running

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        activity = read_activity(reader, step.node, step.params.units)
        down = [unit for unit, state in activity.states.items() if unit in activity.held or state in _STOPPED_STATES]
        return self.Facts(down=down)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if not facts.down:
            return Done("started")
        was_attempted = step.id in history
        if was_attempted:
            return Needed(f"{', '.join(facts.down)} does not start; see journalctl -u {facts.down[0]}")
        return Needed(", ".join(facts.down))

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        _run(writer, step, run, invocation(script(__file__, "wake.sh"), units=" ".join(facts.down)))


class AwaitServer(Wait):
    """Wait until a control plane node's API server is ready, which requires an etcd quorum."""

    name = "power.server"
    label = "wait for the API server"
    progress_label = "waiting for the API server of"

    class Params(StepParams, frozen=True):
        """The host's own API server."""

        units: tuple[str, ...] = ()  # all that were started on the host

    class Facts(StepFacts, frozen=True, kw_only=True):
        problem: str

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        problem, _version = parse_api(reader.ask(step.node, queries.API, queries.CHECK_ONCE))
        if problem:
            unit_failure = self.tools.shared(UnitFailures).describe(reader, self.clock, step.node, step.params.units)
            problem = unit_failure or problem
        return self.Facts(problem=problem)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if not facts.problem:
            return Done("ready")
        return Needed(facts.problem if history.has_started else "until it is ready")

    def watch(self, reader: ClusterReader, step: Step[Params], facts: Facts, run: StepContext) -> None:
        problem = poll_until_resolved(run, lambda: self.probe(reader, step).problem, step.timeout_s or math.inf)
        if problem:
            # A kubelet that started without an API server may ignore a changed manifest: see `kubelet.sh`.
            raise GoalNotReached(
                f"{step.node}: the API server is not ready after {elapsed(step.timeout_s or 0)}: {problem}",
                remedy="fix the cause, then resume\n"
                f"if you change a manifest, first run this on {step.node}: systemctl restart kubelet",
            )
