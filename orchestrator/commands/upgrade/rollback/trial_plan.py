"""The plan that rolls back a trial. Pure.

In a trial, the control plane runs the new version but emulates the old one, so that a rollback loses no data.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from orchestrator.commands.upgrade.rollback.plan import KIND
from orchestrator.commands.upgrade.rollback.steps import DowngradePackages, RestoreKubeadmSettings, RollBackStaticPods
from orchestrator.commands.upgrade.timeouts import FETCH_S, FILE_S, KUBEADM_S, PACKAGE_S, SNAPSHOT_S
from orchestrator.commands.upgrade.trial.facts import TrialRollbackNode
from orchestrator.commands.upgrade.trial.steps import store_options
from orchestrator.engine.plan import Plan, PlanBuilder, Step
from orchestrator.kube.versions import minor
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.kubeadm.api_address import plan as handover
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.maintenance.kubeadm.packages.steps import PrefetchPackages, SetPackageRepository
from orchestrator.maintenance.rolling.plan import API_STABLE_S, GATE_S
from orchestrator.maintenance.run_steps import TidyHost


@dataclass(frozen=True, slots=True)
class TrialRollback:
    """The parameters of a trial's rollback."""

    name: str  # the name of the plan
    control_planes: tuple[str, ...]  # all of them, even those that are not rolled back
    nodes_to_roll_back: tuple[TrialRollbackNode, ...]  # the nodes to roll back, in order
    snapshot_node: str  # the node that takes the etcd snapshot; "" if none can
    ends_trial: bool  # the trial is over afterwards
    detour: bool = False  # redirect new connections while an API server restarts
    keep_settings: bool = False  # the old version keeps the settings of the current manifests
    api_address: ApiAddress | None = None


def rollback(request: TrialRollback) -> Plan:
    """Plan the rollback of a trial. etcd and the kubelets never left the old version, so they are not touched."""
    build = PlanBuilder(plan=request.name)
    nodes = request.nodes_to_roll_back

    build.wave(*(_back_up_and_pull_images(build, request, node) for node in nodes))
    for count, node in enumerate(nodes, start=1):
        if node.manifests or node.without_backup:  # it has static pods to roll back, with or without kubeadm's backup
            rolled_back = tuple(each.name for each in nodes[:count])
            build.wave(_roll_back_static_pods(build, request, node, rolled_back))
    version = min(node.version for node in nodes)
    if request.ends_trial:
        build.add(nodes[0].name, RestoreKubeadmSettings.Params(version=str(version)), FILE_S)
    # Last, so that a repository outage cannot block the rollback.
    build.wave(*(_downgrade_kubeadm(build, node, ends_trial=request.ends_trial) for node in nodes))
    # `with_verification` adds a baseline before these steps, and a check of the cluster after them.
    return build.plan(KIND, f"roll back the trial to {version}")


def _back_up_and_pull_images(
    build: PlanBuilder, request: TrialRollback, node: TrialRollbackNode
) -> Iterator[Step[Any]]:
    if node.name == request.snapshot_node:
        yield build.step(node.name, TakeSnapshot.Params(file=f"{request.name}.db", reason="pre-upgrade"), SNAPSHOT_S)
    if node.lacks_images:
        images = PrefetchPackages.Params(version=str(node.version), packages=("kubeadm",), images=True)
        yield build.step(node.name, images, FETCH_S)


def _roll_back_static_pods(
    build: PlanBuilder, request: TrialRollback, node: TrialRollbackNode, rolled_back: tuple[str, ...]
) -> Iterator[Step[Any]]:
    """Restore the node's old manifests, and wait for the API servers in `rolled_back`, which includes its own."""
    version = str(node.version)
    manifests = RollBackStaticPods.Params(
        version=version,
        manifests=node.manifests,
        etcd_data_copy="",  # etcd keeps its data and its version
        etcd_version="",
        control_planes=request.control_planes,
        detour=request.detour,
        keep_settings=request.keep_settings,
        without_backup=node.without_backup,
        address=node.address,
        provider=node.provider,
    )
    # Move the API's virtual IP, if there is one, to another node until this one is healthy again.
    yield from handover.hand_over(build, node.name, request.api_address)
    yield build.step(node.name, manifests, KUBEADM_S)
    # Only rolled-back API servers have to respond: the new version may be broken on the others.
    gate = HealthGate.Params(
        checks=("components", "api"),
        version=version,
        control_planes=rolled_back,
        api_stable_s=API_STABLE_S,
        baseline_step_id="",
        rollback=True,
    )
    yield build.step(node.name, gate, GATE_S, id_suffix=":back")
    yield from handover.take_back(build, node.name, request.api_address)


def _downgrade_kubeadm(build: PlanBuilder, node: TrialRollbackNode, *, ends_trial: bool) -> Iterator[Step[Any]]:
    if node.packages:  # its binaries come from a package repository
        yield build.step(node.name, SetPackageRepository.Params(minor=minor(node.version)), FILE_S)
    yield build.step(node.name, DowngradePackages.Params(version=str(node.version), packages=("kubeadm",)), PACKAGE_S)
    if ends_trial:
        yield store_options(build, node.name, text="")  # deletes the trial's stored options
    yield build.step(node.name, TidyHost.Params(), FILE_S)
