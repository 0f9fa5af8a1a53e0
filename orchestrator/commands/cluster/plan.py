"""The plans that stop a cluster and start it again. All hosts finish a wave before the next one begins.

Applications stop in `STAGES`. Their pods are deleted, unless they have a `stay_reason`: those pods stay in the API, and
their containers are halted on the hosts.

The stop leaves a record of the hosts and applications on the control plane nodes. The start removes it at its end.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from orchestrator.cluster.facts.services import API_SERVER, CONTROLLER_MANAGER, ETCD, KUBELET, PROXY, SCHEDULER
from orchestrator.commands.cluster import api_steps, host_steps
from orchestrator.commands.cluster.api_steps import START, STOP
from orchestrator.commands.cluster.facts import ClusterHost, StopRecord
from orchestrator.commands.cluster.host_steps import GRACE_S, Halt, StartUnits
from orchestrator.commands.cluster.order import STAGES, STORAGE, SYSTEM, RunningCluster, StagedApplication, group_pods
from orchestrator.engine.plan import History, Plan, PlanBuilder, Step, StepParams
from orchestrator.kube.model import Pod
from orchestrator.maintenance.backups import plan as backups
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.preflight import Finding

#: Used instead of a node name for steps that concern all nodes.
CLUSTER = "cluster"
#: The defaults of `--timeout` and `--stage-timeout`.
TIMEOUT_S = 600.0
STAGE_S = 120.0
#: An API server would wait a minute for its watches, which never close. By then, no pod or kubelet sends requests.
API_SERVER_GRACE_S = 2
_STAGES_BEFORE_STORAGE = STAGES[: STAGES.index(STORAGE)]


@dataclass(frozen=True, slots=True)
class StopRequest:
    """The options of `cluster stop`, and the facts that its plan needs."""

    record: StopRecord
    hosts: tuple[ClusterHost, ...]  # those that stop
    cluster_name: str
    running: RunningCluster | None  # None if the API is down: an earlier stop has done everything that needs it
    backup: Plan | None = None
    poweroff: bool = False
    local_host: str = ""  # the host that this process runs on
    timeout_s: float | None = TIMEOUT_S


@dataclass(frozen=True, slots=True)
class StartRequest:
    """The options of `cluster start`, and the facts that its plan needs."""

    name: str  # of the plan
    hosts: tuple[ClusterHost, ...]  # those that are on
    record: StopRecord | None  # None if no stop left one
    skipped_hosts: tuple[str, ...] = ()
    api_answers: bool = False
    #: Why the API cannot work. The services start anyway, because a repair needs them.
    api_blockers: tuple[Finding, ...] = ()
    timeout_s: float | None = TIMEOUT_S
    stage_timeout_s: float = STAGE_S
    undone_run: str = ""  # the stop that `undo` reverts; "" for `cluster start`


class _PowerBuilder(PlanBuilder):
    """Builds waves in which all hosts run the same step. `common` sets fields in the `Params` of every step."""

    def __init__(self, name: str, hosts: Sequence[ClusterHost], timeout_s: float | None, **common: str) -> None:
        self.control_plane_hosts = [host for host in hosts if host.control_plane]
        self.workers = [host for host in hosts if not host.control_plane]
        self.nodes = [host for host in hosts if host.is_node]
        self.node_names = tuple(host.name for host in self.nodes)
        self._timeout_s = timeout_s
        # The API is down for a part of the run, so its lock is on a control plane node's disk.
        lock_node = min(host.name for host in self.control_plane_hosts)
        super().__init__(plan=name, without_api=True, lock_node=lock_node, **common)

    def on_hosts(self, hosts: Iterable[ClusterHost], params: StepParams) -> None:
        """Add a wave with the same step for each host."""
        self.per_host({host.name: params for host in hosts})

    def per_host(self, params_by_host: Mapping[str, StepParams], id_suffix: str = "") -> None:
        """Add a wave in which each host has its own parameters."""
        lanes = [
            self._lane(name, params, id_suffix, _longest_grace_s(params)) for name, params in params_by_host.items()
        ]
        if lanes:
            self.wave(*lanes)

    def halt_pods(self, pods: Sequence[Pod], stage: str) -> None:
        """Add a wave that stops the containers of these pods."""
        params_by_host = {}
        for host in self.nodes:
            if grace_periods := _grace_periods(host, pods):
                params_by_host[host.name] = Halt.Params(pods=grace_periods)
        self.per_host(params_by_host, id_suffix=stage)

    def halt_components(
        self, hosts: Iterable[ClusterHost], components: Sequence[str], id_suffix: str, wait_limit_s: int = GRACE_S
    ) -> None:
        """Add a wave that stops these components, whether they are static pods or systemd units."""
        params_by_host = {}
        for host in hosts:
            if any(host.has(component) for component in components):
                params_by_host[host.name] = _params_for_components(host, components, wait_limit_s)
        self.per_host(params_by_host, id_suffix)

    def halt_remaining_pods(self, hosts: Iterable[ClusterHost], system_pods: Sequence[Pod]) -> None:
        """Add a wave that leaves only the API server and etcd running."""
        params_by_host = {}
        for host in hosts:
            if host.is_node or host.units_of(PROXY):
                params_by_host[host.name] = _params_for_remaining_pods(host, system_pods)
        self.per_host(params_by_host, id_suffix=SYSTEM)

    def start_units(self, hosts: Iterable[ClusterHost], components: Sequence[str], id_suffix: str) -> None:
        """Add a wave that starts the systemd units of these components."""
        params_by_host = {}
        for host in hosts:
            if units := host.units_of(*components):
                params_by_host[host.name] = StartUnits.Params(units=units)
        self.per_host(params_by_host, id_suffix)

    def on_cluster(self, params: StepParams, id_suffix: str = "", *, extra_s: float = 0.0) -> None:
        """Add a step that concerns all nodes."""
        self.wave(self._lane(CLUSTER, params, id_suffix, extra_s))

    def _lane(self, node: str, params: StepParams, id_suffix: str, extra_s: float) -> list[Step[Any]]:
        """Return a lane with one step. `extra_s` is added to its timeout."""
        timeout_s = self._timeout_s + extra_s if self._timeout_s else None
        return [self.step(node, params, timeout_s, f":{id_suffix}" if id_suffix else "")]


def _longest_grace_s(params: StepParams) -> float:
    if not isinstance(params, Halt.Params):
        return 0.0
    grace_by_pod = dict(params.pods)
    return max([params.wait_limit_s, *grace_by_pod.values()])


def stop(request: StopRequest) -> Plan:
    """Stop applications before their databases and storage, then workers, control plane nodes, and etcd."""
    record = request.record
    build = _PowerBuilder(record.plan, request.hosts, request.timeout_s, cluster_name=request.cluster_name)
    if request.backup:
        build.waves += request.backup.waves
    build.on_hosts(build.control_plane_hosts, host_steps.WriteRecord.Params(record=record))

    if request.running:
        build.on_cluster(api_steps.TaintNodes.Params())
        _add_pod_deletions(build, record.applications, _ApplicationPods(request.running))

    # After this wave, nothing starts a container again, marks a node as lost, or evicts its pods.
    build.halt_components(request.hosts, [KUBELET, CONTROLLER_MANAGER, SCHEDULER], id_suffix="controllers")
    if request.running:
        build.on_cluster(api_steps.ReleaseLeaderLease.Params())  # releases the controller manager's leader lease

    pods_to_halt = _pods_to_halt_by_stage(request)
    # Volumes are unmounted after their users have stopped, but while the storage system still runs.
    for stage in _STAGES_BEFORE_STORAGE:
        build.halt_pods(pods_to_halt[stage], stage)
    build.on_hosts(build.nodes, host_steps.Unmount.Params())
    build.halt_pods(pods_to_halt[STORAGE], STORAGE)
    build.halt_remaining_pods(build.workers, pods_to_halt[SYSTEM])
    build.halt_remaining_pods(build.control_plane_hosts, pods_to_halt[SYSTEM])
    build.halt_components(
        build.control_plane_hosts, [API_SERVER], id_suffix=API_SERVER, wait_limit_s=API_SERVER_GRACE_S
    )
    build.halt_components(build.control_plane_hosts, [ETCD], id_suffix=ETCD)

    # This machine and the control plane nodes, one of which has the run's lock, power off last.
    remote_workers = [host for host in build.workers if host.name != request.local_host]
    needed_until_the_end = [host for host in request.hosts if host not in remote_workers]
    sync_and_power_off = host_steps.Flush.Params(poweroff=request.poweroff)
    build.on_hosts(remote_workers, sync_and_power_off)
    build.on_hosts(needed_until_the_end, sync_and_power_off)
    # `with_verification` adds a baseline before these steps. `cluster start` compares the cluster with it.
    return build.plan(STOP, f"stop the cluster {request.cluster_name}")


def _pods_to_halt_by_stage(request: StopRequest) -> dict[str, list[Pod]]:
    """Return the pods that are not deleted. None are known if the API is down."""
    if not request.running:
        return {stage: [] for stage in STAGES}
    pods = _ApplicationPods(request.running)
    staying = [each for each in request.record.applications if each.stay_reason]
    return {stage: pods.of(each for each in staying if each.stage == stage) for stage in STAGES}


class _ApplicationPods:
    """Looks up the unfinished pods of applications, and their volumes."""

    def __init__(self, running: RunningCluster) -> None:
        self._by_application = group_pods((pod for pod in running.pods if not pod.finished), running.workloads)
        self._volume_by_pvc = running.volumes

    def of(self, applications: Iterable[StagedApplication]) -> list[Pod]:
        return [pod for each in applications for pod in self._by_application[each.key]]

    def volumes_of(self, applications: Iterable[StagedApplication]) -> set[str]:
        pvcs = {f"{pod.namespace}/{pvc}" for pod in self.of(applications) for pvc in pod.claims}
        return {volume for pvc, volume in self._volume_by_pvc.items() if pvc in pvcs}


def _add_pod_deletions(build: _PowerBuilder, applications: Sequence[StagedApplication], pods: _ApplicationPods) -> None:
    """Add the steps that delete pods, stage by stage."""
    remaining = set(applications)
    for stage in STAGES:
        deleted = tuple(each for each in applications if each.stage == stage and not each.stay_reason)
        remaining.difference_update(deleted)
        if deleted:
            freed_volumes = tuple(sorted(pods.volumes_of(deleted) - pods.volumes_of(remaining)))
            params = api_steps.DeletePods.Params(applications=deleted, nodes=build.node_names, volumes=freed_volumes)
            build.on_cluster(params, id_suffix=stage, extra_s=max(pod.grace_s for pod in pods.of(deleted)))


def _static_pod(host: ClusterHost, component: str) -> str:
    """Source: kubelet, `generatePodName`: the name of a static pod ends with that of its node."""
    return f"kube-system/{component}-{host.name}"


def _params_for_components(host: ClusterHost, components: Sequence[str], wait_limit_s: int) -> Halt.Params:
    pods = tuple((_static_pod(host, name), wait_limit_s) for name in components if name in host.static_pods)
    units = host.units_of(*components)
    return Halt.Params(units=units, pods=pods, wait_limit_s=wait_limit_s)


def _grace_periods(host: ClusterHost, pods: Iterable[Pod]) -> tuple[tuple[str, int], ...]:
    return tuple((pod.key, int(pod.grace_s)) for pod in pods if pod.node == host.name)


def _params_for_remaining_pods(host: ClusterHost, system_pods: Iterable[Pod]) -> Halt.Params:
    """Stop kube-proxy, the `system_pods` with their own grace periods, and any other pods with the default one."""
    proxy_units = host.units_of(PROXY)
    spared = tuple(_static_pod(host, name) for name in (API_SERVER, ETCD) if name in host.static_pods)
    pods = _grace_periods(host, system_pods)
    return Halt.Params(units=proxy_units, pods=pods, stop_other_pods=host.is_node, spared=spared)


def start(request: StartRequest) -> Plan:
    """Start etcd, control plane nodes and workers, then the applications in reverse stop order."""
    record = request.record
    build = _PowerBuilder(request.name, request.hosts, request.timeout_s, undone_run=request.undone_run)
    servers = [host for host in build.control_plane_hosts if host.has(API_SERVER)]
    if record:
        # With this plan's name in the record, `resume` refuses to continue an interrupted stop.
        new_record = msgspec.structs.replace(record, plan=request.name)
        build.on_hosts(build.control_plane_hosts, host_steps.WriteRecord.Params(record=new_record))

    # A kubelet starts its static pods together. The API server then waits for etcd, and the others for the API server.
    build.start_units(build.control_plane_hosts, [ETCD], id_suffix=ETCD)
    build.start_units(
        build.control_plane_hosts,
        [API_SERVER, CONTROLLER_MANAGER, SCHEDULER, KUBELET, PROXY],
        id_suffix="control plane",
    )
    if not request.api_blockers:
        build.per_host({host.name: host_steps.AwaitServer.Params(units=host.all_units) for host in servers})
    # Any host without an API server or etcd counts as a worker, even if it runs a controller manager or a scheduler.
    build.start_units(build.workers, [CONTROLLER_MANAGER, SCHEDULER, KUBELET, PROXY], id_suffix="worker")
    if request.api_blockers:
        return build.plan(START, "start the services of the cluster")

    units = {host.name: host.all_units for host in build.nodes}
    build.on_cluster(api_steps.AwaitNodes.Params(nodes=units, skipped_hosts=request.skipped_hosts))
    was_down = record is not None or not request.api_answers
    if was_down:
        # Without a controller manager, Services keep the addresses of old pods.
        build.on_cluster(_wait_for_leaders(servers))
    if record:
        _add_stage_starts(build, record.applications, request.stage_timeout_s)
    build.on_cluster(api_steps.UntaintNodes.Params(skipped_hosts=request.skipped_hosts))
    applications = record.applications if record else None  # None: wait for the desired replicas of all workloads
    build.on_cluster(api_steps.AwaitApplications.Params(applications=applications, nodes=build.node_names))
    if record:
        build.on_hosts(build.control_plane_hosts, host_steps.ForgetRecord.Params())
    if request.undone_run:
        return build.plan("release", f"undo {request.undone_run}")  # "release" is the stored kind of an undo
    # `with_verification` adds a baseline before these steps, and a check of the cluster after them.
    return build.plan(START, "start the cluster")


def _add_stage_starts(build: _PowerBuilder, applications: Sequence[StagedApplication], wait_limit_s: float) -> None:
    for stage in reversed(STAGES):
        if in_stage := tuple(each for each in applications if each.stage == stage):
            params = api_steps.StartStage.Params(
                applications=in_stage, nodes=build.node_names, wait_limit_s=wait_limit_s
            )
            build.on_cluster(params, id_suffix=stage, extra_s=wait_limit_s)


def _wait_for_leaders(servers: Iterable[ClusterHost]) -> HealthGate.Params:
    """Wait until leaders are elected, whatever their version. The check looks for crashes on `servers`."""
    control_planes = tuple(host.name for host in servers)
    return HealthGate.Params(
        checks=("leaders",),
        version="",
        api_stable_s=0.0,  # passing once is enough
        baseline_step_id="",  # no comparison with an earlier state
        control_planes=control_planes,
    )


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Start what a stop has stopped. If it never got that far, clean up after its snapshot."""
    written = [step for step in plan.steps_of(host_steps.WriteRecord.Params) if step.id in history]
    if not written:
        return backups.undo(run, plan, history)
    record = written[0].params.record
    return start(StartRequest(f"release-{run}", record.hosts, record, undone_run=run))
