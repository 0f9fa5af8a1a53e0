"""The steps that check whether a node needs a reboot, and reboot it."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec

from orchestrator.cluster.commands import drop_cached_facts, run_command
from orchestrator.cluster.facts.queries import REBOOT
from orchestrator.cluster.facts.reboot import parse_reboot
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, RunOnce, StepContext, Tools
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Step,
    StepFacts,
    StepParams,
    recorded,
)
from orchestrator.errors import HostConnectionLost, HostError, OrchestratorError, OtherMachine, Refused
from orchestrator.maintenance.drain.cordon_steps import uncordoned_meanwhile
from orchestrator.maintenance.etcd.quorum import wait_until_member_may_restart
from orchestrator.maintenance.health.gates.leases import LeaseTracker, node_problem
from orchestrator.maintenance.health.gates.steps import MAX_PROBLEMS
from orchestrator.maintenance.kubeadm.components.crashes import ALL_COMPONENTS, NODE_COMPONENTS, CrashWatch
from orchestrator.maintenance.nodes.updates.readiness import (
    ACTIVITY,
    BUSY_WAIT_S,
    SHUTDOWN_BLOCKED,
    TRANSIENT,
    other_activity,
)
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.maintenance.preflight import unaccepted
from orchestrator.messages import suggest
from orchestrator.shell import command_line, script

#: The boot ID, and the units of the container runtime and of Kubernetes that are not stopped, with their states.
#: kube-proxy is reported like a unit, and is active once it has written its rules: until then, no Service is reachable.
#: Source: kube-proxy then sets `kubeproxy_sync_proxy_rules_last_timestamp_seconds`, on port 10249 of the host.
BOOT = define("boot", script(__file__, "boot.sh"), 30.0)
#: Releases this host's leader Leases, so that other nodes take over at once. Then runs `systemctl reboot ARGUMENTS`.
#: Source: kube-scheduler releases its Lease on exit (`ReleaseOnCancel`). kube-controller-manager does so only with
#: ControllerManagerReleaseLeaderElectionLockOnExit, which is off in 1.36 to 1.38, so the script clears holderIdentity
#: if it is this host's `<hostname>_<uuid>`. client-go's leader election takes a Lease without a holder at once.
_REBOOT_SCRIPT = script(__file__, "reboot.sh")
_IGNORE_INHIBITORS = "-i"


def _in_background(command: Sequence[str]) -> tuple[str, ...]:
    """Wrap a command so that systemd starts it after a delay, which lets the SSH command return cleanly."""
    delayed = command_line('sleep 0.5; exec "$@"', command)
    # Source: systemd.service(5), "Command lines": `$$` is a dollar sign.
    escaped = [arg.replace("$", "$$") for arg in delayed]
    return "systemd-run", "--collect", *escaped


REBOOT_COMMAND = _in_background(command_line(_REBOOT_SCRIPT))


class CheckReboot(RunOnce):
    """Record whether the host needs a reboot now. Later steps of the node may depend on it (`only_if`)."""

    name = "system.check"
    label = "check if a reboot is needed"

    class Params(StepParams, frozen=True):
        """The check needs no parameters besides the node."""

    class Facts(StepFacts, frozen=True, kw_only=True):
        needed: bool  # later steps with `only_if` or `unless` depend on this
        packages: list[str]  # the packages that need the reboot

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        """Query the host. An unknown result counts as no reboot needed."""
        answer = parse_reboot(reader.ask(step.node, REBOOT))
        return self.Facts(needed=answer.required is True, packages=list(answer.packages))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        return Needed("check whether the host needs a reboot")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Change nothing: the journal has the facts of the probe."""

    def result(self, facts: Facts, step: Step[Any]) -> str:
        return "a reboot is needed" if facts.needed else "no reboot is needed"


class Reboot(Converge):
    """Reboot a host, and wait until the node is Ready again."""

    name = "system.reboot"
    label = "reboot"

    class Params(StepParams, frozen=True):
        """How to reboot a host."""

        before_join: bool = msgspec.field(name="bare", default=False)  # a new machine without a Node object
        accept: tuple[str, ...] = ()  # accepted findings about other activity on the host

    class Facts(StepFacts, frozen=True, kw_only=True):
        boot: str = ""  # the boot ID
        units: dict[str, str] = {}  # unit -> its state
        connection_error: str = msgspec.field(default="", name="away")  # why the host is unreachable
        problem: str = ""  # why the node is not Ready since this boot
        pods: dict[str, list[str]] = {}  # pod -> the IDs of its containers
        schedulable: bool = False

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._leases = LeaseTracker(self.clock)
        self._crashes = CrashWatch(self.clock)
        self._last_seen: dict[str, float] = {}  # node -> when its host last responded

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        """Read the boot ID, the running units and the node's status."""
        try:
            parts = sections(reader.ask(step.node, BOOT))
        except OtherMachine:  # a different machine responds, so waiting would not help
            raise
        except HostError as err:
            last_seen = self._last_seen.get(step.node)
            message = f"is unreachable: {err}"
            if last_seen:
                message = f"has been unreachable since {datetime.fromtimestamp(last_seen, UTC):%H:%M:%S} UTC: {err}"
            return self.Facts(connection_error=message)
        self._last_seen[step.node] = self.clock.wall()
        units = {section.fields[0]: section.fields[1] for section in parts.get("unit", ())}  # name -> state
        boot = parts.text("boot")
        facts = self.Facts(boot=boot, units=units)
        return facts if step.params.before_join else self._with_api_facts(reader, step, facts)

    def _with_api_facts(self, reader: ClusterReader, step: Step[Any], facts: Facts) -> Facts:
        """Add the node's readiness problem, container IDs and cordon state from the API."""
        try:
            pods = {pod.key: list(pod.containers) for pod in reader.pods_on(step.node).pods if pod.containers}
            node = reader.node(step.node)
            if node.boot_id == facts.boot:
                problem = node_problem(self._leases, reader, step.node)
            else:
                problem = "its kubelet has not reported since the boot"
        except OrchestratorError as err:
            if not err.retryable:
                raise
            return msgspec.structs.replace(facts, problem=f"the API server is unreachable: {err}")
        return msgspec.structs.replace(facts, problem=problem, pods=pods, schedulable=not node.unschedulable)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the host has a new boot ID, and everything that ran before is running again."""
        before = recorded(history, step.id, self.Facts)
        is_reboot_pending = before is None or facts.boot == before.boot
        if is_reboot_pending and (blocked := uncordoned_meanwhile(step, history, schedulable=facts.schedulable)):
            return blocked
        return self._compare(before, facts, step)

    def _compare(self, before: Facts | None, facts: Facts, step: Step[Params]) -> Decision:
        """Judge the progress of the reboot. `before` is None until the step has started."""
        if facts.connection_error:
            message = f"{step.node} {facts.connection_error}"
            # Once the step has started, the host is expected to be down for a while.
            return Needed(message) if before else Blocked(message, str(suggest.orchestrator("hosts check", step.node)))
        if before is None:
            return Needed("reboot the host")
        if facts.boot == before.boot:
            return Needed("the host has not shut down yet")
        if problems := self._problems_after_boot(before, facts):
            return Needed(f"{step.node} booted, but {'; '.join(problems)}")
        return Done("booted" if step.params.before_join else "booted and Ready")

    @staticmethod
    def _problems_after_boot(before: Facts, facts: Facts) -> list[str]:
        problems = []
        for unit, old_state in before.units.items():
            state = facts.units.get(unit, "inactive")
            if old_state == "active" and state != "active":
                problems.append(f"{unit} is {state}")
        if facts.problem:
            problems.append(facts.problem)
        # A kubelet reports its node Ready before its pods run again, such as those of the pod network.
        # Until then, a pod still lists the container IDs from before the reboot.
        stale = [pod for pod, ids in facts.pods.items() if set(ids).intersection(before.pods.get(pod, ()))]
        if stale:
            problems.append(f"these pods have not restarted yet: {', '.join(stale[:MAX_PROBLEMS])}")
        return problems

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Reboot, unless an earlier attempt did, and wait for the node."""
        if step.node in step.params.control_planes:
            run.emit("step.progress", api_down=True)
        before = run.first_facts(facts)  # from before the first attempt
        if facts.connection_error:  # only the boot ID shows whether an earlier attempt has rebooted the host
            facts = self._wait_for_host(writer, step, run)
            is_blocked = isinstance(self.decide(facts, step, run.read_history()), Blocked)
            if facts.connection_error or is_blocked:
                return  # the runner's own `probe` and `decide` report either
        is_reboot_pending = facts.boot == before.boot
        if is_reboot_pending:
            self._reboot(writer, step, run)
        self._wait_for_node(writer, step, before, run)

    def _wait_for_node(self, writer: ClusterWriter, step: Step[Params], before: Facts, run: StepContext) -> None:
        """Wait until the node is back, or the step times out. Raise if one of its components keeps crashing."""
        is_control_plane = step.node in step.params.control_planes
        components = ALL_COMPONENTS if is_control_plane else NODE_COMPONENTS
        crash = None

        def why_not_back() -> str:
            nonlocal crash
            drop_cached_facts(writer, step.node)
            facts = self.probe(writer, step)
            decision = self._compare(before, facts, step)
            if isinstance(decision, Done):
                return ""
            has_booted = facts.boot not in ("", before.boot)
            # Until its machine has joined, a kubelet always crashes.
            is_watched = has_booted and not step.params.before_join
            crash = self._crashes.observe(writer, step, components) if is_watched else None
            if crash and crash.is_permanent:
                raise crash.error(step.node)
            return "; ".join(crash.explain([decision.why])) if crash else decision.why

        problem = poll_until_resolved(run, why_not_back, step.timeout_s or math.inf, api_may_be_down=is_control_plane)
        # After a timeout without a crash, the runner's own `probe` and `decide` report why the node is not back.
        if problem and crash:
            raise crash.error(step.node)

    def _wait_for_host(self, writer: ClusterWriter, step: Step[Params], run: StepContext) -> Facts:
        """Wait until the host responds or the step times out, and return the facts at that time."""

        def why_unreachable() -> str:
            drop_cached_facts(writer, step.node)
            error = self.probe(writer, step).connection_error
            return f"{step.node} {error}" if error else ""

        poll_until_resolved(run, why_unreachable, step.timeout_s or math.inf)
        return self.probe(writer, step)

    def _reboot(self, writer: ClusterWriter, step: Step[Params], run: StepContext) -> None:
        def why_busy() -> str:
            findings = other_activity(step.node, sections(writer.ask(step.node, ACTIVITY)))
            return next((f.text for f in unaccepted(findings, step.params.accept) if f.check in TRANSIENT), "")

        if why := poll_until_resolved(run, why_busy, BUSY_WAIT_S):
            raise Refused(f"{step.node} was not rebooted: {why}", remedy="resume the run once that has finished")
        wait_until_member_may_restart(writer, step, job_state="", run=run)  # this step has no job on the host
        run.guard()
        ignores_inhibitors = SHUTDOWN_BLOCKED.is_accepted(step.params.accept)
        command = (*REBOOT_COMMAND, _IGNORE_INHIBITORS) if ignores_inhibitors else REBOOT_COMMAND
        with contextlib.suppress(HostConnectionLost):  # the host may be going down; if it is not, the wait reports that
            run_command(writer, step.node, command, timeout_s=30.0, repeatable=False)
