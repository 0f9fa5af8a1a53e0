"""The plans that stop a cluster and start it again. All hosts finish a wave before the next one begins."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from orchestrator.cluster.facts.services import API_SERVER, CONTROLLER_MANAGER, ETCD, KUBELET, PROXY, SCHEDULER
from orchestrator.commands.cluster import api_steps, host_steps
from orchestrator.commands.cluster.api_steps import START, STOP
from orchestrator.commands.cluster.facts import ClusterHost, StopRecord
from orchestrator.commands.cluster.host_steps import GRACE_S, Halt, Wake
from orchestrator.commands.cluster.order import STAGES, STORAGE, SYSTEM, RunningCluster, StagedApplication, group_pods
from orchestrator.engine.plan import Blocked, History, Plan, PlanBuilder, StepParams
from orchestrator.kube.model import Pod
from orchestrator.maintenance.backups import plan as backups
from orchestrator.maintenance.health.steps import HealthGate

#: Used instead of a node name for steps that concern all nodes.
CLUSTER = "cluster"
#: The defaults of `--timeout` and `--stage-timeout`.
TIMEOUT_S, STAGE_S = 600.0, 120.0
#: An API server would wait a minute for its watches, which never close. By then, no pod or kubelet sends requests.
API_SERVER_S = 2


@dataclass(frozen=True, slots=True)
class StopRequest:
    """The options of `cluster stop`, and the facts that its plan needs."""

    record: StopRecord
    hosts: tuple[ClusterHost, ...]  # those that stop
    cluster_name: str
    running: RunningCluster | None  # None if the API is down: an earlier stop has done everything that needs it
    backup: Plan | None = None
    poweroff: bool = False
    here: str = ""  # the host that this process runs on
    timeout_s: float | None = TIMEOUT_S


@dataclass(frozen=True, slots=True)
class StartRequest:
    """The options of `cluster start`, and the facts that its plan needs."""

    name: str  # of the plan
    hosts: tuple[ClusterHost, ...]  # those that are on
    record: StopRecord | None  # None if no stop left one
    absent: tuple[str, ...] = ()
    api_answers: bool = False
    obstacle: Blocked | None = None  # why the API cannot work. The services start anyway, because a repair needs them
    timeout_s: float | None = TIMEOUT_S
    stage_s: float = STAGE_S
    of_run: str = ""


def stop(request: StopRequest) -> Plan:
    """Stop applications before their databases and storage, then workers, control plane nodes, and etcd."""
    record = request.record
    build = _PowerBuilder(record.plan, request.hosts, request.timeout_s, cluster_name=request.cluster_name)
    build.waves += request.backup.waves if request.backup else ()
    build.on(build.control_plane_hosts, host_steps.WriteRecord.Params(record=record))

    staying: dict[str, list[Pod]] = {stage: [] for stage in STAGES}
    if request.running:
        build.on_cluster(api_steps.TaintNodes.Params())
        staying = _delete_pods(build, record.applications, request.running)

    # From here on nothing starts a container again, marks a node as lost, or evicts its pods.
    build.on(request.hosts, lambda host: _components(host, KUBELET, CONTROLLER_MANAGER, SCHEDULER), "controllers")
    if request.running:
        build.on_cluster(api_steps.Resign.Params())
    for stage in STAGES[: STAGES.index(STORAGE)]:
        build.halt_pods(staying[stage], stage)
    build.on(build.nodes, host_steps.Unmount.Params())
    build.halt_pods(staying[STORAGE], STORAGE)
    build.on(build.workers, lambda host: _all_pods(host, staying[SYSTEM]), SYSTEM)
    build.on(build.control_plane_hosts, lambda host: _all_pods(host, staying[SYSTEM]), SYSTEM)
    build.on(
        build.control_plane_hosts, lambda host: _components(host, API_SERVER, wait_limit_s=API_SERVER_S), API_SERVER
    )
    build.on(build.control_plane_hosts, lambda host: _components(host, ETCD), ETCD)

    first = [host for host in build.workers if host.name != request.here]
    for hosts in (first, [host for host in request.hosts if host not in first]):
        build.on(hosts, host_steps.Flush.Params(poweroff=request.poweroff))
    return build.plan(STOP, f"stop the cluster {request.cluster_name}")


def _delete_pods(
    build: _PowerBuilder, applications: Sequence[StagedApplication], running: RunningCluster
) -> dict[str, list[Pod]]:
    """Add the steps that delete pods, stage by stage. Return the pods of each stage that stay."""
    groups = group_pods((pod for pod in running.pods if not pod.finished), running.workloads)

    def pods_of(some: Iterable[StagedApplication]) -> list[Pod]:
        return [pod for each in some for pod in groups[each.key]]

    def volumes_of(some: Iterable[StagedApplication]) -> set[str]:
        claims = {f"{pod.namespace}/{claim}" for pod in pods_of(some) for claim in pod.claims}
        return {volume for claim, volume in running.volumes.items() if claim in claims}

    left = list(applications)
    for stage in STAGES:
        going = tuple(each for each in left if each.stage == stage and not each.stays)
        left = [each for each in left if each.stage != stage or each.stays]
        if going:
            volumes = tuple(sorted(volumes_of(going) - volumes_of(left)))
            params = api_steps.DeletePods.Params(applications=going, nodes=build.node_names, volumes=volumes)
            build.on_cluster(params, stage, more_s=max(pod.grace_s for pod in pods_of(going)))
    return {stage: pods_of(each for each in left if each.stage == stage) for stage in STAGES}


def _static_pod(host: ClusterHost, component: str) -> str:
    """Source: kubelet, `generatePodName`: the name of a static pod ends with that of its node."""
    return f"kube-system/{component}-{host.name}"


def _components(host: ClusterHost, *components: str, wait_limit_s: int = GRACE_S) -> Halt.Params | None:
    pods = tuple((_static_pod(host, name), wait_limit_s) for name in components if name in host.static_pods)
    units = host.units_of(*components)
    return Halt.Params(units=units, pods=pods, wait_limit_s=wait_limit_s) if units or pods else None


def _graces(host: ClusterHost, pods: Iterable[Pod]) -> tuple[tuple[str, int], ...]:
    return tuple((pod.key, int(pod.grace_s)) for pod in pods if pod.node == host.name)


def _all_pods(host: ClusterHost, known: Iterable[Pod]) -> Halt.Params | None:
    """Return the step that leaves only the API server and etcd on a node."""
    spared = tuple(_static_pod(host, name) for name in (API_SERVER, ETCD) if name in host.static_pods)
    params = Halt.Params(units=host.units_of(PROXY), pods=_graces(host, known), others=host.node, spared=spared)
    return params if params.others or params.units else None


def start(request: StartRequest) -> Plan:
    """Start etcd, control plane nodes and workers, then the applications in reverse stop order."""
    record = request.record
    build = _PowerBuilder(request.name, request.hosts, request.timeout_s, of_run=request.of_run)
    servers = [host for host in build.control_plane_hosts if host.has(API_SERVER)]
    if record:
        own = msgspec.structs.replace(record, plan=request.name)
        build.on(build.control_plane_hosts, host_steps.WriteRecord.Params(record=own))

    def wake(*components: str) -> Callable[[ClusterHost], StepParams | None]:
        return lambda host: Wake.Params(units=units) if (units := host.units_of(*components)) else None

    # A kubelet starts its static pods together. The API server then waits for etcd, and the others for the API server.
    build.on(build.control_plane_hosts, wake(ETCD), ETCD)
    build.on(
        build.control_plane_hosts, wake(API_SERVER, CONTROLLER_MANAGER, SCHEDULER, KUBELET, PROXY), "control plane"
    )
    if not request.obstacle:
        build.on(servers, lambda host: host_steps.AwaitServer.Params(units=host.all_units))
    build.on(build.workers, wake(CONTROLLER_MANAGER, SCHEDULER, KUBELET, PROXY), "worker")
    if request.obstacle:
        return build.plan(START, "start the services of the cluster")

    units = {host.name: host.all_units for host in build.nodes}
    build.on_cluster(api_steps.AwaitNodes.Params(nodes=units, absent=request.absent))
    if record or not request.api_answers:  # without a controller manager, Services keep the addresses of old pods
        # The health check quotes a controller manager or scheduler that crashes on these hosts.
        control_planes = tuple(host.name for host in servers)
        build.on_cluster(
            HealthGate.Params(checks=("leaders",), version="", lasts_s=0.0, noted="", control_planes=control_planes)
        )
    for stage in reversed(STAGES):
        if own_stage := tuple(each for each in (record.applications if record else ()) if each.stage == stage):
            admit = api_steps.Admit.Params(applications=own_stage, nodes=build.node_names, wait_limit_s=request.stage_s)
            build.on_cluster(admit, stage, more_s=request.stage_s)
    build.on_cluster(api_steps.UntaintNodes.Params(absent=request.absent))
    applications = record.applications if record else None
    build.on_cluster(api_steps.AwaitApplications.Params(applications=applications, nodes=build.node_names))
    build.on(build.control_plane_hosts if record else (), host_steps.ForgetRecord.Params())
    if request.of_run:
        return build.plan("release", f"undo {request.of_run}")
    return build.plan(START, "start the cluster")


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Start what a stop has stopped. If it never got that far, clean up after its snapshot."""
    written = [step for step in plan.steps_of(host_steps.WriteRecord.Params) if step.id in history]
    if not written:
        return backups.undo(run, plan, history)
    record = written[0].params.record
    return start(StartRequest(f"release-{run}", record.hosts, record, of_run=run))


class _PowerBuilder(PlanBuilder):
    """Builds waves in which all hosts run the same step. The run's lock is on the first control plane node."""

    def __init__(self, name: str, hosts: Sequence[ClusterHost], timeout_s: float | None, **common: str) -> None:
        self.control_plane_hosts = [host for host in hosts if host.control_plane]
        self.workers = [host for host in hosts if not host.control_plane]
        self.nodes = [host for host in hosts if host.node]
        self.node_names = tuple(host.name for host in self.nodes)
        self._timeout_s = timeout_s
        super().__init__(
            plan=name, without_api=True, lock=min(host.name for host in self.control_plane_hosts), **common
        )

    def on(
        self,
        hosts: Iterable[ClusterHost],
        params: StepParams | Callable[[ClusterHost], StepParams | None],
        mark: str = "",
    ) -> None:
        """Add a wave of the hosts that have something to do."""
        own: Mapping[str, StepParams | None] = {
            host.name: params(host) if callable(params) else params for host in hosts
        }
        lanes = [
            [self.step(name, each, self._limit(_longest_grace(each)), mark and f":{mark}")]
            for name, each in own.items()
            if each is not None
        ]
        if lanes:
            self.wave(*lanes)

    def halt_pods(self, pods: Sequence[Pod], stage: str) -> None:
        """Add a wave that stops the containers of these pods."""
        self.on(self.nodes, lambda host: Halt.Params(pods=own) if (own := _graces(host, pods)) else None, stage)

    def on_cluster(self, params: StepParams, mark: str = "", *, more_s: float = 0.0) -> None:
        """Add a step that concerns all nodes."""
        self.wave([self.step(CLUSTER, params, self._limit(more_s), mark and f":{mark}")])

    def _limit(self, more_s: float) -> float | None:
        return self._timeout_s and self._timeout_s + more_s


def _longest_grace(params: StepParams) -> float:
    return max([params.wait_limit_s, *dict(params.pods).values()]) if isinstance(params, Halt.Params) else 0.0
