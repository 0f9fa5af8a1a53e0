"""Plans that restore etcd on all control plane nodes, undo the restore, and delete the old data.

Clients must never see etcd's revision go backwards, so a restore bumps (raises) the revision of the restored data. For
the same reason, an undo normally starts etcd on a bumped copy of the old data.

Journals store an undo as the kind `release`, and a cleanup as `confirm`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

import msgspec

from orchestrator.cluster.facts.kubeadm import DEFAULT_ETCD_DATA_DIR
from orchestrator.cluster.facts.services import API_SERVER, CONTROLLER_MANAGER, SCHEDULER
from orchestrator.commands.etcd.restore import steps
from orchestrator.commands.etcd.restore.kubeadm_version_steps import KeepKubeadmVersion
from orchestrator.engine.plan import History, Plan, PlanBuilder, Step, StepParams
from orchestrator.errors import GoalNotReached
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.backups.steps import UnstageFiles
from orchestrator.maintenance.backups.store.records import RecordedHost
from orchestrator.maintenance.etcd.hosts import MovedManifest
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.kubeadm.components.static_pod_steps import (
    KUBE_COMPONENTS,
    ControlPlane,
    HostParams,
    StartStaticPods,
    StopStaticPods,
)
from orchestrator.maintenance.run_steps import TidyHost
from orchestrator.maintenance.runs.holds.model import OperatorDecision
from orchestrator.maintenance.runs.holds.steps import KeepHolds, NoteHolds
from orchestrator.messages import suggest

KIND = "restore"
#: Seconds to send a large snapshot over a slow link, and restore it.
STAGE_S = 3600.0
STOP_S = 180.0
SWAP_S = 600.0
START_S = 300.0
QUORUM_S = 600.0
GATE_S = 600.0
FILE_S = 120.0
#: For members that do not have to reach a particular revision.
ANY_REVISION = 0
#: Added to a revision if the last one that clients have seen is unknown. Source: etcd's documentation, "Disaster
#: recovery": it covers a week at 1,500 writes a second.
LARGE_REVISION_BUMP = 1_000_000_000


def restore(  # noqa: PLR0913  keyword arguments with defaults
    control_planes: Sequence[ControlPlane],
    stage_params: steps.StageData.Params,
    compare_params: steps.CompareStates.Params,
    *,
    revision: int,  # what the members must reach afterwards
    backup_node: str | None = None,  # a node with a healthy member, whose state is backed up first
    recorded_hosts: tuple[RecordedHost, ...] = (),  # for the record of that backup
    moved_manifests: Mapping[str, Sequence[MovedManifest]] | None = None,  # those moved away by hand, by node
    keep_version_params: KeepKubeadmVersion.Params | None = None,  # only if the snapshot has a different version
    local_hold: OperatorDecision | None = None,
) -> Plan:
    """Build the plan of a restore. All control plane nodes finish a step before the next one begins."""
    # Source: etcd's documentation, "Disaster recovery": every member is restored from the same file, and all start as a
    # new cluster. Kubernetes' documentation, "Restoring an etcd cluster": API servers stop before, and start
    # afterwards.
    build = ControlPlaneBuilder(stage_params.plan, control_planes, new_data_dir=stage_params.new_data_dir)
    if backup_node:
        # The backup step looks for keys under an API server's --etcd-prefix. Its own host may only run etcd.
        fallback_api_hosts = () if backup_node in build.api_server_nodes else build.api_server_nodes
        backup = TakeSnapshot.Params(
            file=compare_params.backup_file,
            reason="pre-restore",
            hosts=recorded_hosts,
            control_planes=fallback_api_hosts,
        )
        build.add(backup_node, backup, STAGE_S)
    # Before every other change: an undo starts all components, and needs their manifests.
    build.collect_manifests(moved_manifests or {})
    build.on_members(stage_params, STAGE_S)  # next to the live data, while etcd is still up
    build.on_first_member(NoteHolds.Params(), FILE_S)
    build.stop_all()  # API servers and their clients, then etcd
    build.on_members(
        lambda host: steps.SwapData.Params(stop_step_id=build.latest(host.name, StopStaticPods.Params)),
        SWAP_S,
    )
    build.start_all(revision, KeepHolds.Params(local_hold=local_hold))  # etcd, API servers, their clients
    if data_dir := _data_dir_for_kubeadm_config(control_planes, new_dir=stage_params.new_data_dir):
        build.on_first_member(steps.UpdateKubeadmDataDir.Params(path=data_dir), FILE_S)
    if keep_version_params:
        build.add(build.api_server_nodes[0], keep_version_params, FILE_S)
    build.on_first_member(compare_params, STAGE_S)
    build.clean_up()
    # `with_verification` adds a baseline before these steps, and a check of the cluster after them.
    return build.plan(KIND, f"restore {compare_params.snapshot_name} on {stage_params.cluster_name}")


def old_ca_hint(plan: Plan, history: History, err: Exception) -> str:
    """Say how to repair a cluster that is unhealthy after the restore of a snapshot with another CA; otherwise ""."""
    comparisons = (step for step in plan.steps_of(steps.CompareStates.Params) if step.id in history)
    if isinstance(err, GoalNotReached) and any(step.params.has_other_ca for step in comparisons):
        replace_ca = suggest.orchestrator("certificates replace-ca")
        return f"pods may still trust only the snapshot's old CA; before you resume, run: {replace_ca}"
    return ""


def _data_dir_for_kubeadm_config(control_planes: Sequence[ControlPlane], new_dir: str) -> str | None:
    """Return the data directory of all of kubeadm's members after the restore, unless it is the default.

    Without it in kubeadm-config, the next upgrade would start etcd on the wrong directory.
    """
    has_services = any(host.units for host in control_planes)
    dirs_in_manifests = {new_dir or host.data_dir_symlink or host.data_dir for host in control_planes}
    if has_services or len(dirs_in_manifests) != 1:
        return None
    (data_dir,) = dirs_in_manifests
    return None if data_dir == DEFAULT_ETCD_DATA_DIR else data_dir


class ControlPlaneBuilder(PlanBuilder):
    """Builds waves in which every control plane node performs the same step."""

    def __init__(
        self,
        plan_name: str,
        control_planes: Sequence[ControlPlane],
        *,
        new_data_dir: str = "",  # empty if the restored data takes the place of the old data
        undone_run: str = "",
    ) -> None:
        super().__init__(plan=plan_name, new_data_dir=new_data_dir, undone_run=undone_run)
        self._control_planes = {host.name: host for host in control_planes}
        self.etcd_nodes = tuple(host.name for host in control_planes if "etcd" in host.components)
        self.api_server_nodes = tuple(host.name for host in control_planes if API_SERVER in host.components)

    def collect_manifests(self, moved: Mapping[str, Sequence[MovedManifest]]) -> None:
        lanes = []
        for node, manifests in moved.items():
            if manifests:
                params = steps.CollectManifests.Params(tuple((m.component, m.sha256, m.path) for m in manifests))
                lanes.append([self.step(node, params, FILE_S)])
        if lanes:
            self.wave(*lanes)

    def stop_all(self, *, for_undo: bool = False) -> None:
        """Stop etcd's clients, then etcd. An undo spares the etcd hosts that have no old data to put back."""
        lanes = []
        for node, names in self._components_by_node(KUBE_COMPONENTS).items():
            has_member = node in self.etcd_nodes  # the other hosts always stop their components
            params = StopStaticPods.Params(names=names, only_if_old_data_saved=for_undo and has_member)
            lanes.append([self.step(node, params, STOP_S)])
        if lanes:
            self.wave(*lanes)
        self.on_members(StopStaticPods.Params(names=("etcd",), only_if_old_data_saved=for_undo), STOP_S)

    def start_all(self, revision: int, holds: KeepHolds.Params | None) -> None:
        """Start etcd, then the API servers, then their clients. Each of them needs the one before."""
        self.on_members(StartStaticPods.Params(names=("etcd",)), START_S)
        self.on_first_member(steps.WaitForQuorum.Params(members=self.etcd_nodes, revision=revision), QUORUM_S)
        self._start([API_SERVER])
        self.add(self.api_server_nodes[0], gate(self.api_server_nodes, "api"), GATE_S)
        if holds:  # before the cluster looks healthy, so that no maintenance starts if this run is killed
            self.on_first_member(holds, FILE_S)
        self._start([CONTROLLER_MANAGER, SCHEDULER])
        for params in last_gates(self.api_server_nodes, self.etcd_nodes):
            self.add(params.control_planes[0], params, GATE_S)

    def clean_up(self) -> None:
        self.on_members(TidyHost.Params(), FILE_S)
        self.on_first_member(UnstageFiles.Params(), FILE_S)

    def on_members(self, params: StepParams | Callable[[ControlPlane], StepParams], timeout_s: float) -> None:
        """Add a wave of all etcd hosts. `params` may be a function of the host."""
        lanes = []
        for node in self.etcd_nodes:
            of_host = params(self._control_planes[node]) if callable(params) else params
            lanes.append([self.step(node, of_host, timeout_s)])
        self.wave(*lanes)

    def _start(self, components: Sequence[str]) -> None:
        lanes = []
        for node, names in self._components_by_node(components).items():
            lanes.append([self.step(node, StartStaticPods.Params(names=names), START_S)])
        if lanes:
            self.wave(*lanes)

    def _components_by_node(self, components: Sequence[str]) -> dict[str, tuple[str, ...]]:
        """Return which of these components each node has. Nodes that have none are left out."""
        by_node = {}
        for node, host in self._control_planes.items():
            if names := tuple(name for name in components if name in host.components):
                by_node[node] = names
        return by_node

    def on_first_member(self, params: StepParams, timeout_s: float) -> None:
        self.add(self.etcd_nodes[0], params, timeout_s)

    def step[P: StepParams](self, node: str, params: P, timeout_s: float | None, id_suffix: str = "") -> Step[P]:
        """Create a step, and fill in the parameters that describe its control plane node."""
        if isinstance(params, HostParams):
            params = msgspec.structs.replace(params, **_host_fields(self._control_planes[node], params))
        return super().step(node, params, timeout_s, id_suffix or _id_suffix(params))


def _host_fields(host: ControlPlane, params: HostParams) -> dict[str, Any]:
    """Return the values that describe the host, for those fields that this kind of step has."""
    values: dict[str, Any] = {
        "address": host.address,
        "provider": host.provider_id,
        "units": host.units,
        "data_dir": host.data_dir,
        "link": host.data_dir_symlink,
        "member_name": host.member,
        "peer_url": host.peer_url,
        "by_kubelet": host.api_server_up,  # a kubelet whose API server is up stops static pods itself
    }
    return {field: value for field, value in values.items() if field in params.__struct_fields__}


def _id_suffix(params: StepParams) -> str:
    """Return the end of a step's ID, from which the screen shows which components it stops or starts."""
    if isinstance(params, StopStaticPods.Params | StartStaticPods.Params):
        return ":" + ",".join(params.names)
    return ""


def gate(names: Iterable[str], *checks: str) -> HealthGate.Params:
    """Return a health check for these control plane nodes, without a baseline or a version."""
    return HealthGate.Params(
        checks=checks, version="", control_planes=tuple(names), api_stable_s=0.0, baseline_step_id=""
    )


def last_gates(servers: Sequence[str], members: Sequence[str]) -> tuple[HealthGate.Params, ...]:
    """Return the health checks for these API server and etcd hosts: a single one if they are the same hosts."""
    if set(servers) == set(members):
        return (gate(members, "api", "etcd"),)
    return (gate(servers, "api"), gate(members, "etcd"))


def initial_cluster(control_planes: Iterable[ControlPlane]) -> str:
    """Return the value of `--initial-cluster` for these members."""
    return ",".join(f"{host.member}={host.peer_url}" for host in control_planes if "etcd" in host.components)


def has_started_etcd(plan: Plan, history: History) -> bool:
    """Return whether etcd was started on the restored data. Until then, a failed restore is undone automatically."""
    return any(step.id in history for step in plan.steps_of(StartStaticPods.Params) if "etcd" in step.params.names)


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Put the old data back, and start the control plane on it."""
    has_changed_hosts = any(step.id in history for step in plan.steps() if step.action.startswith("restore."))
    if not has_changed_hosts:
        return undo_staging(run, plan, history)
    control_planes, stage_params = _read_restore_plan(plan)
    build = ControlPlaneBuilder(
        stage_params.plan, control_planes, new_data_dir=stage_params.new_data_dir, undone_run=run
    )
    backup_node = next((step.node for step in plan.steps_of(TakeSnapshot.Params)), "")
    had_healthy_member = bool(backup_node)  # a backup is only planned if a member is healthy
    etcd_was_started = has_started_etcd(plan, history)
    # Once clients have seen the restored data, the old data needs a higher revision. But if no member was healthy, the
    # old data may be damaged, so it is put back as it is.
    use_bumped_copy = etcd_was_started and had_healthy_member

    if etcd_was_started:
        # The operator may have deleted the old data since then.
        build.on_members(steps.RequireKeptData.Params(has_backup=had_healthy_member), FILE_S)
        if use_bumped_copy:
            _copy_old_data(build, stage_params, backup_node)  # while the restored cluster is still up
        build.on_first_member(NoteHolds.Params(), FILE_S)
        build.stop_all(for_undo=True)
    build.on_members(
        lambda host: steps.PutOldDataBack.Params(
            stop_step_id=build.latest(host.name, StopStaticPods.Params),
            use_bumped_copy=use_bumped_copy,
            etcd_was_started=etcd_was_started,
        ),
        SWAP_S,
    )
    build.start_all(ANY_REVISION, KeepHolds.Params() if etcd_was_started else None)
    if stage_params.new_data_dir:
        # Make sure that kubeadm-config has the original directory. The step does nothing if it already does.
        original_data_dir = stage_params.link or stage_params.data_dir
        build.on_first_member(steps.UpdateKubeadmDataDir.Params(path=original_data_dir), FILE_S)
    build.clean_up()
    return build.plan("release", f"release {run}")


def undo_staging(run: str, plan: Plan, _history: History) -> Plan:
    """Only delete the unencrypted copy of the snapshot on this machine."""
    build = PlanBuilder(undone_run=run, without_api=True, lock_node=min(plan.nodes()))
    for step in plan.steps_of(UnstageFiles.Params):
        build.add(step.node, UnstageFiles.Params(plan=step.params.plan), FILE_S)
    return build.plan("release", f"release {run}")


def discard(run: str, plan: Plan, history: History) -> Plan:
    """Clean up after a superseded restore. The data that etcd runs on stays, and so does any old data."""
    if not any(step.id in history for step in plan.steps_of(steps.StageData.Params)):
        return undo_staging(run, plan, history)
    control_planes, stage_params = _read_restore_plan(plan)
    build = ControlPlaneBuilder(
        stage_params.plan, control_planes, new_data_dir=stage_params.new_data_dir, undone_run=run
    )
    if not has_begun_swap(plan, history):
        build.on_members(steps.DiscardStagedData.Params(), SWAP_S)
        for stop in reversed(stop_steps(plan, history)):
            build.add(stop.node, StartStaticPods.Params(names=stop.params.names), START_S)
    elif has_started_etcd(plan, history):  # on the restored data, so the other components can follow
        reached = max(number for number, wave in enumerate(plan.waves) if any(s.id in history for s in wave.steps()))
        for start in replace(plan, waves=plan.waves[reached:]).steps_of(StartStaticPods.Params):
            build.add(start.node, StartStaticPods.Params(names=start.params.names), START_S)
    build.on_first_member(UnstageFiles.Params(), FILE_S)
    return build.plan("release", f"release {run}")


def has_begun_swap(plan: Plan, history: History) -> bool:
    """Return whether any host may have set its old data aside."""
    return any(step.id in history for step in plan.steps_of(steps.SwapData.Params))


def stop_steps(plan: Plan, history: History) -> list[Step[StopStaticPods.Params]]:
    """Return the steps that have begun to stop components."""
    return [step for step in plan.steps_of(StopStaticPods.Params) if step.id in history]


def _copy_old_data(build: ControlPlaneBuilder, stage_params: steps.StageData.Params, source: str) -> None:
    """Add the steps that give every member a copy of the old database of `source`, with a higher revision."""
    # All copies come from one database: the databases of several members would not form one cluster.
    staging_dir = stage_params.file.rpartition("/")[0]
    file = f"{staging_dir}/{stage_params.plan}.old.db"
    build.add(source, steps.FetchOldData.Params(file=file), STAGE_S)
    copy = steps.RaiseRevision.Params(
        file=file,
        initial_cluster=stage_params.initial_cluster,
        token=f"{stage_params.token}-back",
        bump=_undo_bump(stage_params.bump),
        trailer=False,  # unlike a snapshot, a database file does not end with a checksum
    )
    build.on_members(copy, STAGE_S)


def _undo_bump(restore_bump: int) -> int:
    """Return what to add to the old data's revision, so that it overtakes the restored data."""
    # The restored data normally started just `revision.MARGIN` (a million) above the old data, which is negligible.
    head_start = restore_bump if restore_bump >= LARGE_REVISION_BUMP else 0
    return head_start + LARGE_REVISION_BUMP


def cleanup(run: str, plan: Plan) -> Plan:
    """Delete the old data, once the operator is satisfied with the restore."""
    control_planes, stage_params = _read_restore_plan(plan)
    build = ControlPlaneBuilder(stage_params.plan, control_planes, new_data_dir=stage_params.new_data_dir)
    build.on_members(steps.DeleteOldData.Params(), SWAP_S)
    return build.plan("confirm", f"delete the old data of {run}")


def _read_restore_plan(plan: Plan) -> tuple[list[ControlPlane], steps.StageData.Params]:
    """Return the control plane nodes of a restore, and how the first of them was restored."""
    stage_by_node = {step.node: step.params for step in plan.steps_of(steps.StageData.Params)}
    stops_by_node: dict[str, list[StopStaticPods.Params]] = {}
    for step in plan.steps_of(StopStaticPods.Params):
        stops_by_node.setdefault(step.node, []).append(step.params)
    control_planes = [
        _control_plane_from_steps(node, stops, stage_by_node.get(node)) for node, stops in stops_by_node.items()
    ]
    first_stage = next(iter(stage_by_node.values()))
    return control_planes, first_stage


def _control_plane_from_steps(
    node: str, stops: Sequence[StopStaticPods.Params], etcd_member: steps.StageData.Params | None
) -> ControlPlane:
    host = stops[-1]  # each of them describes the host
    return ControlPlane(
        name=node,
        member=etcd_member.member_name if etcd_member else "",
        peer_url=etcd_member.peer_url if etcd_member else "",
        data_dir=host.data_dir,
        address=host.address,
        provider_id=host.provider,
        components=tuple(name for stop in stops for name in stop.names),
        units=host.units,
    )
