"""Plans that restore etcd on all control plane nodes, undo the restore, and delete the old data.

`KUBE_COMPONENTS` are the API server, the controller manager and the scheduler. Journals store an undo as the kind
`release`, and a cleanup as `confirm`. `target` is a new data directory, or "" if the restored data replaces the old
data.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import msgspec

from orchestrator.cluster.facts.kubeadm import DATA
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.commands.etcd.restore import steps
from orchestrator.commands.etcd.restore.kubeadm_version_steps import KeepKubeadmVersion
from orchestrator.engine.plan import History, P, Plan, PlanBuilder, Step, StepParams
from orchestrator.maintenance.backup_store.records import RecordedHost
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.backups.steps import UnstageFiles
from orchestrator.maintenance.components.static_pod_steps import (
    KUBE_COMPONENTS,
    ControlPlane,
    HostParams,
    StartStaticPods,
    StopStaticPods,
)
from orchestrator.maintenance.etcd.hosts import MovedManifest
from orchestrator.maintenance.health.steps import HealthGate
from orchestrator.maintenance.rolling.steps import TidyHost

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
#: recovery": it covers a week at 1,500 writes a second. Also added to old data that is put back, because the
#: restored data started at most a million above it.
LARGE_REVISION_BUMP = 1_000_000_000


def restore(
    control_planes: Sequence[ControlPlane],
    restored: steps.StageData.Params,
    comparison: steps.CompareStates.Params,
    *,
    revision: int,
    source: str | None = None,
    hosts: tuple[RecordedHost, ...] = (),
    moved: Mapping[str, Sequence[MovedManifest]] | None = None,
    version: KeepKubeadmVersion.Params | None = None,
) -> Plan:
    """Build the plan of a restore. All control plane nodes finish a step before the next one begins.

    `revision` is what the members must reach afterwards. `source` is a node with a healthy member, whose state is saved
    first, if there is one. `hosts` go into that snapshot's record. `moved` lists, by node, the manifests that were
    moved away by hand. `version` is what the control plane runs, if the snapshot has a different version.
    """
    # Source: etcd's documentation, "Disaster recovery": every member is restored from the same file, and all start as a
    # new cluster. Kubernetes' documentation, "Restoring an etcd cluster": API servers stop before, and start
    # afterwards.
    build = ControlPlaneBuilder(restored.plan, control_planes, target=restored.target)
    # `link` is the path in etcd.yaml, if that is a symlink to `data`.
    data_dirs = {restored.target or host.link or host.data for host in control_planes}

    if source:
        # The snapshot is checked against an API server host, which `source` may not be.
        servers = () if source in build.servers else build.servers
        before = TakeSnapshot.Params(file=comparison.before, reason="pre-restore", hosts=hosts, control_planes=servers)
        build.add(source, before, STAGE_S)
    # Before every other change: an undo starts all components, and needs their manifests.
    build.collect_manifests(moved or {})
    build.on_members(restored, STAGE_S)  # `etcdutl snapshot restore` next to the live data, while etcd is still up
    build.stop_all()  # API servers and their clients, then etcd
    build.on_members(
        lambda host: steps.SwapData.Params(stopped=build.latest(host.name, StopStaticPods.Params)),
        SWAP_S,
    )
    build.start_all(revision)  # etcd, API servers, their clients
    # If the data was moved without updating kubeadm-config, the next upgrade would start etcd on the wrong directory.
    share_non_default_dir = len(data_dirs) == 1 and data_dirs != {DATA}
    has_services = any(host.units for host in control_planes)
    if share_non_default_dir and not has_services:
        build.on_first(steps.UpdateKubeadmDataDir.Params(path=data_dirs.pop()), FILE_S)
    if version:
        build.add(build.servers[0], version, FILE_S)
    build.on_first(comparison, STAGE_S)
    build.clean_up()
    return build.plan(KIND, f"restore {comparison.snapshot} on {restored.cluster_name}")


class ControlPlaneBuilder(PlanBuilder):
    """Builds waves in which every control plane node performs the same step."""

    def __init__(
        self, plan: str, control_planes: Sequence[ControlPlane], *, target: str = "", of_run: str = ""
    ) -> None:
        super().__init__(plan=plan, target=target, of_run=of_run)
        self._control_planes = {host.name: host for host in control_planes}
        self.members = tuple(host.name for host in control_planes if "etcd" in host.components)
        self.servers = tuple(host.name for host in control_planes if API_SERVER in host.components)

    def collect_manifests(self, moved: Mapping[str, Sequence[MovedManifest]]) -> None:
        lanes = []
        for node, manifests in moved.items():
            if manifests:
                params = steps.CollectManifests.Params(tuple((m.component, m.sha256, m.path) for m in manifests))
                lanes.append([self.step(node, params, FILE_S)])
        if lanes:
            self.wave(*lanes)

    def stop_all(self, *, back: bool = False) -> None:
        """Stop etcd's clients, then etcd. With `back`, only on hosts that have old data to put back."""
        # A host without a member has no old data to decide by.
        self._on_hosts_of(
            KUBE_COMPONENTS,
            lambda host, names: StopStaticPods.Params(
                names=names, only_if_old_data_saved=back and host.name in self.members
            ),
            STOP_S,
        )
        self.on_members(StopStaticPods.Params(names=("etcd",), only_if_old_data_saved=back), STOP_S)

    def start_all(self, revision: int) -> None:
        """Start etcd, then the API servers, then their clients. Each of them needs the one before."""
        self.on_members(StartStaticPods.Params(names=("etcd",)), START_S)
        self.on_first(steps.WaitForQuorum.Params(members=self.members, revision=revision), QUORUM_S)
        self._on_hosts_of((API_SERVER,), lambda _, names: StartStaticPods.Params(names=names), START_S)
        self.add(self.servers[0], gate(self.servers, "api"), GATE_S)
        api_clients = KUBE_COMPONENTS[1:]
        self._on_hosts_of(api_clients, lambda _, names: StartStaticPods.Params(names=names), START_S)
        for params in last_gates(self.servers, self.members):
            self.add(params.control_planes[0], params, GATE_S)

    def clean_up(self) -> None:
        self.on_members(TidyHost.Params(), FILE_S)
        self.on_first(UnstageFiles.Params(), FILE_S)

    def on_members(self, params: StepParams | Callable[[ControlPlane], StepParams], timeout_s: float) -> None:
        """Add a wave of all etcd hosts. `params` may be a function of the host."""
        lanes = []
        for node in self.members:
            of_host = params(self._control_planes[node]) if callable(params) else params
            lanes.append([self.step(node, of_host, timeout_s)])
        self.wave(*lanes)

    def _on_hosts_of(
        self, components: Sequence[str], params: Callable[[ControlPlane, tuple[str, ...]], StepParams], timeout_s: float
    ) -> None:
        """Add a wave of the hosts that have some of these components. `params` gets each host with those it has."""
        lanes = []
        for host in self._control_planes.values():
            if names := tuple(name for name in components if name in host.components):
                step = self.step(host.name, params(host, names), timeout_s)
                lanes.append([step])
        if lanes:
            self.wave(*lanes)

    def on_first(self, params: StepParams, timeout_s: float) -> None:
        self.add(self.members[0], params, timeout_s)

    def step(self, node: str, params: P, timeout_s: float | None, mark: str = "") -> Step[P]:
        """Create a step, and fill in the parameters that describe its control plane node."""
        if isinstance(params, HostParams):
            host = self._control_planes[node]
            if_declared: dict[str, Any] = {
                "name": host.member,
                "peer": host.peer,
                "data": host.data,
                "link": host.link,
                "by_kubelet": host.api_serves,
            }
            fields = {name: value for name, value in if_declared.items() if name in params.__struct_fields__}
            fields |= {
                "address": host.address,
                "provider": host.provider,
                "units": host.units,
            }
            params = msgspec.structs.replace(params, **fields)
        return super().step(node, params, timeout_s, mark or _components_mark(params))


def _components_mark(params: StepParams) -> str:
    """Return the mark that makes the screen show which components a step stops or starts."""
    if isinstance(params, StopStaticPods.Params | StartStaticPods.Params) and params.ACTION.startswith("restore."):
        return ":" + ",".join(params.names)
    return ""


def gate(names: Iterable[str], *checks: str) -> HealthGate.Params:
    """Return a health check for these control plane nodes, without a baseline or a version."""
    return HealthGate.Params(checks=checks, version="", control_planes=tuple(names), lasts_s=0.0, baseline_step_id="")


def last_gates(servers: Sequence[str], members: Sequence[str]) -> tuple[HealthGate.Params, ...]:
    """Return the health checks for these API server and etcd hosts: a single one if they are the same hosts."""
    if set(servers) == set(members):
        return (gate(members, "api", "etcd"),)
    return (gate(servers, "api"), gate(members, "etcd"))


def initial_cluster(control_planes: Iterable[ControlPlane]) -> str:
    """Return the value of `--initial-cluster` for these members."""
    return ",".join(f"{host.member}={host.peer}" for host in control_planes if "etcd" in host.components)


def has_started_etcd(plan: Plan, history: History) -> bool:
    """Return whether etcd was started on the restored data. Until then, a failed restore is undone automatically."""
    return any(step.id in history for step in plan.steps_of(StartStaticPods.Params) if "etcd" in step.params.names)


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Put the old data back, and start the control plane on it."""
    if not any(step.id in history for step in plan.steps() if step.action.startswith("restore.")):
        return Plan("release", f"release {run}", waves=())
    control_planes, restored = _read_restore_plan(plan)
    build = ControlPlaneBuilder(restored.plan, control_planes, target=restored.target, of_run=run)
    source = next((step.node for step in plan.steps_of(TakeSnapshot.Params)), "")
    etcd_was_started = has_started_etcd(plan, history)
    # If no member responded before the restore, the old data may be damaged, so its revision is not raised.
    raises_revision = etcd_was_started and source in {host.name for host in control_planes}

    if etcd_was_started:  # until then nobody could delete the old data
        build.on_members(steps.RequireKeptData.Params(snapshot=bool(source)), FILE_S)
    if raises_revision:  # above any that clients have seen since; prepared while the restored cluster is still up
        _copy_old_data(build, restored, source)
    if etcd_was_started:
        build.stop_all(back=True)
    build.on_members(
        lambda host: steps.PutOldDataBack.Params(
            stopped=build.latest(host.name, StopStaticPods.Params), raised=raises_revision, served=etcd_was_started
        ),
        SWAP_S,
    )
    build.start_all(ANY_REVISION)
    if restored.target:  # kubeadm-config in the old data has the old path, unless the path was changed later
        build.on_first(steps.UpdateKubeadmDataDir.Params(path=restored.link or restored.data), FILE_S)
    build.clean_up()
    return build.plan("release", f"release {run}")


def _copy_old_data(build: ControlPlaneBuilder, restored: steps.StageData.Params, source: str) -> None:
    """Add the steps that give every member a copy of the old database of `source`, with a higher revision."""
    # All copies come from one database: the databases of several members would not form one cluster.
    staging_dir = restored.file.rpartition("/")[0]
    file = f"{staging_dir}/{restored.plan}.old.db"
    build.add(source, steps.FetchOldData.Params(file=file), STAGE_S)
    # The copy must overtake the restored data, even if the restore has already added the large margin.
    restore_added_margin = restored.bump >= LARGE_REVISION_BUMP
    bump = restored.bump + LARGE_REVISION_BUMP if restore_added_margin else LARGE_REVISION_BUMP
    # Unlike a snapshot, a database file has no trailer with a checksum.
    copy = steps.RaiseRevision.Params(
        file=file, cluster=restored.cluster, token=f"{restored.token}-back", bump=bump, trailer=False
    )
    build.on_members(copy, STAGE_S)


def confirm(run: str, plan: Plan) -> Plan:
    """Delete the old data, once the operator is satisfied with the restore."""
    control_planes, restored = _read_restore_plan(plan)
    build = ControlPlaneBuilder(restored.plan, control_planes, target=restored.target)
    build.on_members(steps.ForgetOldData.Params(), SWAP_S)
    return build.plan("confirm", f"delete the old data of {run}")


def _read_restore_plan(plan: Plan) -> tuple[list[ControlPlane], steps.StageData.Params]:
    """Return the control plane nodes of a restore, and how the first of them was restored."""
    stages = {step.node: step.params for step in plan.steps_of(steps.StageData.Params)}
    stops = list(plan.steps_of(StopStaticPods.Params))
    control_planes = []
    stop_params = {step.node: step.params for step in stops}
    for node, params in stop_params.items():
        stage = stages.get(node)
        components: tuple[str, ...] = ()
        for step in stops:
            if step.node == node:
                components += step.params.names
        control_planes.append(
            ControlPlane(
                name=node,
                member=stage.name if stage else "",
                peer=stage.peer if stage else "",
                data=params.data,
                address=params.address,
                provider=params.provider,
                components=components,
                units=params.units,
            )
        )
    return control_planes, next(iter(stages.values()))
