"""The step that switches a service to another version of its binary.

The switch runs as a job: a command that continues on the host if the connection breaks. Its state is `absent` until it
starts, and `ended` once it has exited with any code.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.services import API_SERVER, ETCD, SystemdService
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.cluster.services import read_service
from orchestrator.commands.upgrade.services.facts import etcd_skew_problem, member_of
from orchestrator.commands.upgrade.steps import describe_switch
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.host import Completed
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Step,
    StepFacts,
    StepParams,
)
from orchestrator.errors import CommandFailed, FactUnreadable, GoalNotReached, HostError, OrchestratorError, Refused
from orchestrator.formats.addresses import split_url
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.drain.rules.classification import classify_pods
from orchestrator.maintenance.drain.rules.filters import PodAction
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.drain.rules.placement import ignores_cordon
from orchestrator.maintenance.etcd.members import find_problems, without_absent
from orchestrator.maintenance.etcd.membership import why_restart_loses_quorum
from orchestrator.maintenance.etcd.quorum import (
    QUORUM_WAIT_S,
    first_responding_member_list,
    read_members,
    wait_until_member_may_restart,
)
from orchestrator.maintenance.health.gates.baseline import problems_if_temporary
from orchestrator.maintenance.kubeadm.api_port import api_port
from orchestrator.maintenance.kubeadm.components.crashes import read_failures
from orchestrator.maintenance.kubeadm.packages import steps as packages
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.shell import invocation, script

SWITCH = script(__file__, "switch.sh")
#: How long a new process must stay up, or the host rolls back. The binaries check their settings in the first second.
MIN_UPTIME_S = 3
#: How long a process that stays up may take to become ready.
READY_S = 300.0
#: The exit codes of `SWITCH`.
SWITCHED_BACK = 3  # the old binary is running again
STILL_DOWN = 4  # nothing is running
#: This many restarts by systemd count as a crash loop. A single one may be due to API downtime.
CRASH_LOOP_RESTARTS = 3


class SwitchService(Converge):
    """Switch a service's binary, restart the service, and wait until it is ready."""

    name = "service.switch"
    label = "replace"
    progress_label = "replacing a binary on"
    label_shows_id_suffix = True  # the component in the step's ID completes the label: `replace etcd`

    class Params(StepParams, frozen=True):
        """A service, and the version that it gets. The binaries are already on the host."""

        UPGRADES_COMPONENTS = True

        component: str
        unit: str
        program: str  # the path of the binary
        version: str
        tools: tuple[str, ...] = ()  # the paths of clients that get the same version
        #: Host -> the unit of its API server, for the version skew policy.
        api_server_units: dict[str, str] | None = msgspec.field(default=None, name="servers")
        #: Host -> the ID of the step that upgrades its API server.
        api_server_step_ids: dict[str, str] | None = msgspec.field(default=None, name="after")
        #: The hosts of etcd, if the step restarts a member.
        etcd_hosts: tuple[str, ...] = msgspec.field(default=(), name="members")
        has_leader_election: bool = msgspec.field(default=False, name="elected")
        drain: DrainParams | None = None  # the parameters of the node's drain, if the step needs one
        drain_step_id: str = msgspec.field(default="", name="drained")
        close_connections: bool = True  # close the connections of a server that stops
        rollback: bool = False

    class Facts(StepFacts, frozen=True, kw_only=True):
        installed: str = ""  # the version of the binary
        running: str = ""  # the version of the process
        switched: bool = False  # the new binary is running, but may not be ready yet
        job_state: str = msgspec.field(default="absent", name="trace")  # the `JobStatus.state` of the switch
        problem: str = ""  # after the switch: why the service is not ready
        #: Before the switch: host -> the version of its API server.
        api_server_versions: dict[str, str] = msgspec.field(default_factory=dict, name="servers")
        cordon_ok: bool = msgspec.field(default=True, name="unschedulable")  # cordoned, or no drain is needed
        pods_left: list[str] = msgspec.field(default_factory=list, name="left")  # those that a drain would evict

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        params = step.params
        service = _read_service(reader, step)
        job = packages.job_status(reader, step)
        has_version = (
            str(service.running_version) == params.version and str(service.installed_version) == params.version
        )
        runs_new_binary = has_version and not service.replaced  # `replaced`: the file changed after the process started
        # A job that is still running may yet switch back to the old binary.
        switch_is_final = job.state == "absent" or job.succeeded
        facts = self.Facts(
            installed=str(service.installed_version or ""),
            running=str(service.running_version or ""),
            switched=runs_new_binary and switch_is_final,
            job_state=job.state,
        )
        if facts.switched:
            return replace(facts, problem=_readiness_problem(reader, step, service))
        facts = replace(facts, api_server_versions=_api_server_versions(reader, params.api_server_units or {}))
        if not params.drain:
            return facts
        pods = classify_pods(reader, step.node, params.drain, self.clock.wall()).having(PodAction.EVICT)
        evictable = [verdict.pod.key for verdict in pods if not ignores_cordon(verdict.pod)]
        return replace(facts, cordon_ok=reader.node(step.node).unschedulable, pods_left=evictable)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Blocked if the version skew policy forbids the version, or the node is not drained."""
        params = step.params
        if facts.switched:
            return Needed(facts.problem) if facts.problem else Done(f"{params.component} {params.version} is running")
        work = describe_switch(params.component, facts.running, params.version)
        if facts.job_state == "running":
            return Needed(f"{work} (already started)")
        return _check_version_skew(facts, step, work) or _check_drained(facts, step, work) or Needed(work)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        if not facts.switched:
            _wait_until_safe_for_etcd(writer, step, facts.job_state, run)
            run.guard()
            if step.params.component in (ETCD, API_SERVER):
                run.emit("step.progress", doing=f"restarting {step.params.component}", api_down=True)
            _switch(writer, step, facts, run)
        _wait_until_ready(writer, step, run)


def _read_service(reader: ClusterReader, step: Step[SwitchService.Params]) -> SystemdService:
    service = read_service(reader, step.node, step.params.component, step.params.unit)
    if service is None:
        text = f"{step.node}: the unit {step.params.unit} is missing or masked"
        plan_again = suggest.orchestrator("upgrade plan")
        raise Refused(text, remedy=f"restore the unit and resume the run, or plan again: {plan_again}")
    return service


def _api_server_versions(reader: ClusterReader, units_by_host: dict[str, str]) -> dict[str, str]:
    """Return host -> the version of its API server; "" if it is unknown."""
    versions = {}
    for host, unit in units_by_host.items():
        server = read_service(reader, host, API_SERVER, unit)
        versions[host] = str(server.version) if server and server.version else ""
    return versions


def _check_version_skew(facts: SwitchService.Facts, step: Step[SwitchService.Params], work: str) -> Blocked | None:
    """Block the switch if an API server is too old for the new version."""
    # Source: Kubernetes "Version Skew Policy": API servers are within one minor version, and nothing is newer.
    params = step.params
    version = packages.target_version(step)
    oldest_minor = version.minor - 1 if params.component == API_SERVER else version.minor
    for name, text in facts.api_server_versions.items():
        server = parse(text)
        if server is None or server.minor < oldest_minor:
            return Blocked(
                f"{step.node}: {params.component} {version} is too new for the API server on {name} ({text or '?'})",
                f"upgrade the API server on {name} first",
                unblocked_by=(params.api_server_step_ids or {}).get(name, ""),
                preview_reason=work,
            )
    return None


def _check_drained(facts: SwitchService.Facts, step: Step[SwitchService.Params], work: str) -> Blocked | None:
    if not facts.cordon_ok:
        reason = f"{step.node} is not cordoned"
    elif facts.pods_left:
        reason = f"{step.node} is not drained; it still runs {names(facts.pods_left)}"
    else:
        return None
    return Blocked(
        reason,
        "resume the run to cordon and drain the node",
        unblocked_by=step.params.drain_step_id,
        preview_reason=work,
    )


def _wait_until_safe_for_etcd(
    writer: ClusterWriter, step: Step[SwitchService.Params], job_state: str, run: StepContext
) -> None:
    """If the switch restarts an etcd member, wait until the other members can do without it."""
    if job_state == "running":  # the restart has already begun
        return
    if step.params.component == ETCD:  # the member also changes its version
        _wait_for_quorum_and_compatible_versions(writer, step, run)
    elif step.params.etcd_hosts:  # a new kubelet restarts the static pod of etcd
        wait_until_member_may_restart(writer, step, job_state, run)


def _wait_for_quorum_and_compatible_versions(
    reader: ClusterReader, step: Step[SwitchService.Params], run: StepContext
) -> None:
    """Wait until the other etcd members have a quorum, and a version that is compatible with the new one."""
    service = _read_service(reader, step)
    to = packages.target_version(step)
    others_first = sorted(step.params.etcd_hosts, key=lambda host: host == step.node)

    def find_problem() -> str:
        try:
            responding_host, etcd = first_responding_member_list(reader, others_first)
        except (FactUnreadable, HostError) as err:
            return f"no etcd member responds; {err}"
        if not responding_host:
            return "no etcd member responds"
        member = member_of(etcd, service)
        return why_restart_loses_quorum(etcd, [member.id] if member else []) or etcd_skew_problem(etcd, to)

    # Starting a member that is down cannot cost the quorum.
    if step.params.rollback and not service.is_running:
        return
    if why := poll_until_resolved(run, find_problem, QUORUM_WAIT_S):
        status = suggest.orchestrator("etcd status")
        raise Refused(
            f"{step.node}: cannot restart its etcd member: {why}",
            remedy=f"find the unhealthy member with `{status}` and repair it, then resume",
        )


def _switch(
    writer: ClusterWriter, step: Step[SwitchService.Params], facts: SwitchService.Facts, run: StepContext
) -> None:
    params = step.params
    service = _read_service(writer, step)
    version_before_first_attempt = run.first_facts(facts).installed
    can_switch_back = not params.rollback and version_before_first_attempt != params.version
    fallback_version = version_before_first_attempt if can_switch_back else ""
    port = _client_port(service) if params.close_connections else ""
    argv = invocation(
        SWITCH,
        unit=params.unit,
        program=params.program,
        version=params.version,
        before=fallback_version,
        lasts=str(MIN_UPTIME_S),
        port=port,
        tools=params.tools,
    )
    try:
        result = packages.run_job(writer, step, argv, run, restart=facts.job_state == "ended")
    except HostError as err:
        err.remedy = f"{err.remedy}\n{_recovery_hint(step, needs_rollback=True)}"
        raise
    if result.rc:
        raise _switch_failure(step, result, fallback_version)


def _switch_failure(step: Step[SwitchService.Params], result: Completed, fallback_version: str) -> CommandFailed:
    """Say why the new binary did not start, and whether the script brought back `fallback_version`, if there is one."""
    reason = result.stderr.decode(errors="replace").strip().rpartition("\n")[2] or "its log shows no reason"
    text = f"{step.node}: {step.params.component} {step.params.version} failed to start: {reason}"
    if fallback_version and result.rc == SWITCHED_BACK:
        text += f"\nrolled back: {fallback_version} is running"
    elif fallback_version and result.rc == STILL_DOWN:
        text += f"\n{fallback_version} was restored, but also fails"
    return CommandFailed(text, remedy=_recovery_hint(step, needs_rollback=result.rc != SWITCHED_BACK), rc=result.rc)


def _client_port(service: SystemdService) -> str:
    if service.component == ETCD:
        ports = (port for _, port in map(split_url, service.urls("listen-client-urls")))
        return next(ports, "2379")
    return str(api_port(service.flags)) if service.component == API_SERVER else ""


def _wait_until_ready(reader: ClusterReader, step: Step[SwitchService.Params], run: StepContext) -> None:
    watch = _ReadinessWatch(reader, step)
    if why := poll_until_resolved(run, watch.find_problem, READY_S):
        raise _not_ready(reader, step, why)


class _ReadinessWatch:
    """Follows a restarted service from one poll to the next, to notice crash loops and renewals of its Lease."""

    def __init__(self, reader: ClusterReader, step: Step[SwitchService.Params]) -> None:
        self._reader = reader
        self._step = step
        self._initial_restarts = _read_service(reader, step).restarts
        self._renewal_times: set[float] = set()

    def find_problem(self) -> str:
        """Return why the service is not ready yet, or "". Raise if waiting cannot help."""
        try:
            return self._service_problem()
        except OrchestratorError as err:
            return "; ".join(problems_if_temporary(err))

    def _service_problem(self) -> str:
        service = _read_service(self._reader, self._step)
        is_crash_looping = service.restarts >= self._initial_restarts + CRASH_LOOP_RESTARTS
        if is_crash_looping or service.state.startswith(("failed", "inactive")):
            raise _not_ready(
                self._reader, self._step, f"{service.unit} is {service.state}, after {service.restarts} restarts"
            )
        if self._step.params.has_leader_election and service.is_running:
            return self._lease_problem()
        return _readiness_problem(self._reader, self._step, service)

    def _lease_problem(self) -> str:
        # The lease of a leader that has exited looks fresh for a few seconds: only a renewal proves leadership.
        component = self._step.params.component
        lease = self._reader.leader_lease(component)
        self._renewal_times.add(lease.at if lease else 0.0)
        was_renewed = len(self._renewal_times) > 1
        return "" if was_renewed else f"no {component} has renewed the lease yet"


def _not_ready(reader: ClusterReader, step: Step[SwitchService.Params], why: str) -> GoalNotReached:
    text = f"{step.node}: {step.params.component} {step.params.version} did not become ready: {why}"
    for failure in read_failures(reader, step.node, (step.params.component,)):
        text += f"\n{failure.describe(step.node)}"
    return GoalNotReached(text, remedy=_recovery_hint(step, needs_rollback=True))


def _readiness_problem(reader: ClusterReader, step: Step[SwitchService.Params], service: SystemdService) -> str:
    """Return why a service is not ready; "" if it is. Kubelets are covered by the health checks."""
    if not service.is_running:
        return f"{service.unit} is {service.state}"
    try:
        if service.component == API_SERVER:
            problem, _version = parse_api(reader.ask(step.node, queries.API, queries.CHECK_ONCE))
            return problem
        if service.component == ETCD:
            return _member_problem(reader, step.node, service, service.running_version)
    except FactUnreadable as err:  # a starting server gives incomplete responses
        return str(err)
    return ""


def _member_problem(reader: ClusterReader, host: str, service: SystemdService, version: Version | None) -> str:
    etcd = read_members(reader, [host])
    member = member_of(etcd, service)
    status = etcd.status_by_id.get(member.id) if member else None
    if status is None or parse(status.version) != version:
        return "its etcd member is not responding yet"
    responding_members = without_absent(etcd)
    return "; ".join(find_problems(responding_members))


def _recovery_hint(step: Step[SwitchService.Params], *, needs_rollback: bool) -> str:
    """Return the commands to find the cause, and to roll back."""
    lines = [f"to see why, run on {step.node}: `journalctl -u {step.params.unit} -n 50`"]
    if not step.params.rollback:
        what = "to roll back" if needs_rollback else "to also roll back its other services"
        lines.append(f"{what}: {suggest.orchestrator('upgrade rollback', step.node)}")
    return "\n".join(lines)
