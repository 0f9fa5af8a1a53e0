"""The plan of a rollback: one control plane node returns to the version before its last upgrade."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from orchestrator.commands.upgrade.kubeadm.plan import KUBELET_PACKAGES
from orchestrator.commands.upgrade.rollback.kubeadm_backups import RollbackTarget
from orchestrator.commands.upgrade.rollback.original_steps import Overwritten
from orchestrator.commands.upgrade.rollback.steps import DowngradePackages, RestoreKubeadmSettings, RollBackStaticPods
from orchestrator.commands.upgrade.timeouts import FETCH_S, FILE_S, KUBEADM_S, PACKAGE_S, SNAPSHOT_S
from orchestrator.commands.upgrade.trial.steps import store_options
from orchestrator.engine.plan import Plan, PlanBuilder, Step
from orchestrator.kube.versions import Version, minor
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.drain.cordon_steps import Cordon, UncordonAfterMaintenance
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.hook_steps import NO_HOOKS, NodeHooks
from orchestrator.maintenance.kubeadm.api_address import plan as handover
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.maintenance.kubeadm.packages.steps import PrefetchPackages, SetPackageRepository
from orchestrator.maintenance.rolling.plan import (
    API_STABLE_S,
    GATE_S,
    QUICK_STEP_S,
    MaintenanceOptions,
    MaintenanceSteps,
)
from orchestrator.maintenance.run_steps import TidyHost

KIND = "rollback"


@dataclass(frozen=True, slots=True)
class RollbackRequest:
    """The parameters of a control plane node's rollback."""

    name: str  # the name of the plan
    owner: str  # the owner of the cordon
    control_planes: tuple[str, ...]
    drain_params: DrainParams
    drain_timeout_s: float | None
    etcd_data_copy: str  # a copy of the etcd member's data that replaces the current data; "" to keep it
    takes_snapshot: bool  # take an etcd snapshot first
    etcd_version: str  # the version of etcd's manifest, if that is restored; else ""
    updates_kubeadm_config: bool  # set the cluster's version in kubeadm's ClusterConfiguration
    node_address: str = ""  # the node's address and provider ID, to undo the run while the API server is down
    provider: str = ""
    keep_settings: bool = False  # the older version keeps the settings of the current manifests
    pulls_images: bool = False  # the kubelet has deleted images of the older version
    uses_packages: bool = True  # the binaries come from packages
    api_down: bool = False  # the only API server is down: no drain is possible, and the lock is on the node's disk
    kubelet_down: bool = False  # no drain is possible
    ends_trial: bool = False  # only while the API is down: otherwise, a trial has its own rollback plan
    hooks: NodeHooks = NO_HOOKS
    api_address: ApiAddress | None = None
    overwritten: Overwritten = field(default_factory=Overwritten)


def rollback(node: str, to: Version, manifest_backups: RollbackTarget | None, request: RollbackRequest) -> Plan:
    """Plan the rollback of a control plane node: kubelet, static pods, kubeadm.

    `manifest_backups` is None if the upgrade only changed packages. The static pods then stay as they are.
    """
    build = PlanBuilder(plan=request.name, without_api=request.api_down)

    def work() -> list[Step[Any]]:
        return list(downgrade_steps(build, node, to, manifest_backups, request))

    lane = list(preparation_steps(build, node, to, request))
    if request.api_down:  # no drain is possible; a kubelet that restarts leaves the pods running
        lane += work()
    else:
        options = MaintenanceOptions(request.name, request.owner, request.drain_params, request.drain_timeout_s)
        maintenance = MaintenanceSteps(build, request.control_planes, options, reason=f"back to {to}")
        lane += out_of_service(maintenance, node, work, drains=not request.kubelet_down)
    with_hooks = request.hooks.around(build, node, lane)
    tidy = build.step(node, TidyHost.Params(), FILE_S)
    build.wave([*with_hooks, tidy])
    # `with_verification` adds a baseline before these steps, and a check of the cluster after them.
    return build.plan(KIND, f"roll back {node} to {to}")


def with_upgrade_cleanup(plan: Plan, upgrade: Plan) -> Plan:
    """Also remove the files that an unfinished upgrade has left on the hosts that are rolled back."""
    build = PlanBuilder()
    build.waves.extend(plan.waves)
    add_upgrade_cleanup(build, upgrade, plan.nodes())
    return replace(plan, waves=tuple(build.waves))


def add_upgrade_cleanup(build: PlanBuilder, upgrade: Plan, hosts: Iterable[str]) -> None:
    """Add a wave that removes an unfinished upgrade's files from these hosts."""
    name_by_host = {step.node: step.params.plan for step in upgrade.steps_of(TidyHost.Params)}
    if with_files := [host for host in hosts if host in name_by_host]:
        build.wave(*([build.step(host, TidyHost.Params(plan=name_by_host[host]), FILE_S)] for host in with_files))


def out_of_service(
    maintenance: MaintenanceSteps, node: str, work: Callable[[], list[Step[Any]]], *, drains: bool
) -> list[Step[Any]]:
    """Return the cordon, the drain, the work and the uncordon. A node without a kubelet cannot be drained."""
    if drains:
        return maintenance.out_of_service(node, lambda _drain: work())
    build, owner = maintenance.build, maintenance.options.owner
    params = Cordon.Params(owner=owner, reason=maintenance.reason, takes_node_out_of_service=True)
    cordon = build.step(node, params, QUICK_STEP_S)
    uncordon = UncordonAfterMaintenance.Params(cordon_step_id=cordon.id, owner=owner)
    return [cordon, *work(), build.step(node, uncordon, QUICK_STEP_S)]


def preparation_steps(build: PlanBuilder, node: str, to: Version, request: RollbackRequest) -> Iterator[Step[Any]]:
    """Back up etcd and pull the older images, while the node is in service."""
    if request.takes_snapshot:
        # Backup records have a fixed list of reasons, in which "pre-upgrade" covers rollbacks, too.
        yield build.step(node, TakeSnapshot.Params(file=f"{request.name}.db", reason="pre-upgrade"), SNAPSHOT_S)
    if request.pulls_images:
        yield build.step(node, PrefetchPackages.Params(version=str(to), packages=("kubeadm",), images=True), FETCH_S)


def downgrade_steps(
    build: PlanBuilder, node: str, to: Version, manifest_backups: RollbackTarget | None, request: RollbackRequest
) -> Iterator[Step[Any]]:
    """Downgrade the node's components. The kubelet comes first, because it must not be newer than its API server."""
    step = partial(build.step, node)
    version = str(to)
    control_planes = request.control_planes

    if request.uses_packages:
        yield step(SetPackageRepository.Params(minor=minor(to)), FILE_S)
    # Move the API's virtual IP, if there is one, to another node until this one is healthy again.
    yield from handover.hand_over(build, node, request.api_address)
    if request.overwritten.kubelet:
        yield step(request.overwritten.kubelet, FILE_S)
    kubelet = DowngradePackages.Params(version=version, packages=KUBELET_PACKAGES, control_planes=control_planes)
    yield step(kubelet, PACKAGE_S, id_suffix=":kubelet")
    if manifest_backups:
        manifests = RollBackStaticPods.Params(
            version=version,
            manifests=tuple(sorted(manifest_backups.files.values())),
            etcd_data_copy=request.etcd_data_copy,
            control_planes=control_planes,
            etcd_version=request.etcd_version,
            keep_settings=request.keep_settings,
            address=request.node_address,
            provider=request.provider,
            reverts_etcd=bool(request.etcd_data_copy),  # the old data also reverts the run's own Lease
        )
        yield step(manifests, KUBEADM_S)
    yield step(DowngradePackages.Params(version=version, packages=("kubeadm",)), PACKAGE_S, id_suffix=":kubeadm")
    gate = HealthGate.Params(
        checks=("node", "components", "daemons", "api", "etcd"),
        version=version,
        control_planes=control_planes,
        api_stable_s=API_STABLE_S,
        baseline_step_id="",
        rollback=True,
    )
    yield step(gate, GATE_S, id_suffix=":back")
    if request.overwritten.objects:
        yield step(request.overwritten.objects, FILE_S)
    yield from handover.take_back(build, node, request.api_address)
    if request.updates_kubeadm_config:
        yield step(RestoreKubeadmSettings.Params(version=version), FILE_S)
    if request.ends_trial:
        yield store_options(build, node, text="")  # deletes the trial's stored options
