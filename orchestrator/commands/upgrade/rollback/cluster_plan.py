"""The plan that takes an upgrade back on several nodes: first the workers, then the control plane. Pure.

An *inherited* cordon is one that a stopped upgrade or rollback has left. The plan removes it once its node is good.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from orchestrator.commands.upgrade.kubeadm.plan import KUBELET_PACKAGES
from orchestrator.commands.upgrade.kubelet_check_steps import FLAGS_REFUSED, CheckKubelet
from orchestrator.commands.upgrade.rollback import plan as control_plane_plan
from orchestrator.commands.upgrade.rollback.kubeadm_backups import RollbackTarget
from orchestrator.commands.upgrade.rollback.kubelet_steps import RestoreKubeletConfig
from orchestrator.commands.upgrade.rollback.original_steps import RestoreKubeletFiles
from orchestrator.commands.upgrade.rollback.plan import KIND, RollbackRequest
from orchestrator.commands.upgrade.rollback.pod_steps import DeleteFailingPods
from orchestrator.commands.upgrade.rollback.proxy_steps import RollBackProxy
from orchestrator.commands.upgrade.rollback.steps import DowngradePackages
from orchestrator.commands.upgrade.timeouts import FETCH_S, FILE_S, PACKAGE_S
from orchestrator.engine.journal import Contents
from orchestrator.engine.plan import Plan, PlanBuilder, Step
from orchestrator.kube.versions import Version, minor
from orchestrator.maintenance.drain.cordon_steps import UncordonAfterMaintenance
from orchestrator.maintenance.drain.plan import end_drains
from orchestrator.maintenance.health.verification.steps import ProbeNode
from orchestrator.maintenance.kubeadm.api_address import plan as handover
from orchestrator.maintenance.kubeadm.packages.hold_steps import hold_again
from orchestrator.maintenance.kubeadm.packages.steps import PrefetchPackages, SetPackageRepository
from orchestrator.maintenance.rolling.plan import QUICK_STEP_S, MaintenanceOptions, MaintenanceSteps
from orchestrator.maintenance.run_steps import TidyHost
from orchestrator.maintenance.runs.undo import without_nodes
from orchestrator.messages.text import names

Steps = list[Step[Any]]


@dataclass(frozen=True, slots=True)
class KubeletRollback:
    """The rollback of a node's packages and kubelet files. Static pods are not touched."""

    node: str
    to: Version
    changes_kubelet: bool  # False if the upgrade stopped before the kubelet: then the node stays in service
    uses_packages: bool = True
    originals: str = ""  # the directory of `SaveOriginals`; "" if the upgrade saved none
    units: tuple[str, ...] = ()  # the edited systemd files that the upgrade has overwritten


@dataclass(frozen=True, slots=True)
class ControlPlaneRollback:
    """The rollback of a control plane node."""

    node: str
    to: Version
    manifest_backups: RollbackTarget | None  # None if the upgrade only changed packages
    request: RollbackRequest


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterRollback:
    """What is rolled back, in this order, and the state in which the upgrade has left the nodes."""

    upgraded_to: Version
    workers: tuple[KubeletRollback, ...] = ()
    #: The kubelets of control plane nodes that have to go first, because they may use any API server.
    control_plane_kubelets: tuple[KubeletRollback, ...] = ()
    control_plane_nodes: tuple[ControlPlaneRollback, ...] = ()
    reverts_proxy: bool = False
    control_planes: tuple[str, ...] = ()  # all of them
    down: frozenset[str] = frozenset()  # nodes that are not drained, because their pods could not terminate
    stuck_pods: Mapping[str, Sequence[str]] = field(default_factory=dict)  # by node; see `pod_steps`
    inherited_cordons: Mapping[str, str] = field(default_factory=dict)  # node -> run; only those to remove
    stopped_upgrade: Contents | None = None  # if this machine has its journal
    reachable: frozenset[str] = frozenset()  # the hosts that were read

    @property
    def nodes(self) -> list[KubeletRollback | ControlPlaneRollback]:
        """All nodes that are rolled back."""
        return [*self.workers, *self.control_plane_nodes]

    @property
    def out_of_service(self) -> list[str]:
        """The nodes that are cordoned for their rollback."""
        return [each.node for each in self.nodes if isinstance(each, ControlPlaneRollback) or each.changes_kubelet]


def rollback(request: ClusterRollback, options: MaintenanceOptions) -> Plan:
    """Plan the rollback. Good nodes return to service first, so that pods have somewhere to go."""
    planner = _Planner(request, options)
    drained_workers = [each for each in request.workers if each.changes_kubelet]

    planner.return_to_service([node for node in request.inherited_cordons if node not in request.out_of_service])
    planner.wave(*map(planner.download, drained_workers))
    for worker in drained_workers:
        planner.roll_back_kubelet(worker, with_kubeadm=True)
    planner.wave(*(planner.revert_preparation(each) for each in request.workers if not each.changes_kubelet))
    for kubelet in request.control_plane_kubelets:
        planner.roll_back_kubelet(kubelet, with_kubeadm=False)
    for control_plane in request.control_plane_nodes:
        planner.roll_back_control_plane(control_plane)
    if request.reverts_proxy:
        last = request.control_plane_nodes[-1]
        proxy = RollBackProxy.Params(upgraded_to=str(request.upgraded_to), version=str(last.to))
        planner.build.add(last.node, proxy, FILE_S)

    reverted = {each.node: each.to for each in request.nodes}
    planner.tidy(reverted)
    # `with_verification` adds a baseline before these steps, and a check of the cluster after them.
    return planner.build.plan(KIND, f"roll back {names(list(reverted))} to {max(reverted.values())}")


class _Planner:
    """Adds the waves of one rollback."""

    def __init__(self, request: ClusterRollback, options: MaintenanceOptions) -> None:
        self.request = request
        self.options = options
        self.build = PlanBuilder(plan=options.name)
        self.maintenance = MaintenanceSteps(self.build, request.control_planes, options, "Kubernetes rollback")
        #: Adds steps to the same waves that keep the name of the upgrade's plan, whose leftovers they remove.
        self._cleanup = PlanBuilder()
        self._cleanup.waves = self.build.waves

    def wave(self, *lanes: Steps) -> None:
        """Add a wave, unless it would be empty."""
        if any(lanes):
            self.build.wave(*lanes)

    def return_to_service(self, nodes: Collection[str]) -> None:
        """Remove the inherited cordons of nodes whose kubelets were not changed."""
        self._end_drains_of_upgrade(nodes)
        self.wave(*([self._uncordon(node, cordon_step_id="")] for node in nodes))

    def download(self, worker: KubeletRollback) -> Steps:
        """Get the old packages before any drain, because the repository may no longer have them."""
        params = PrefetchPackages.Params(version=str(worker.to), packages=("kubeadm", *KUBELET_PACKAGES), images=False)
        return [self.build.step(worker.node, params, FETCH_S)] if worker.uses_packages else []

    def revert_preparation(self, worker: KubeletRollback) -> Steps:
        """Revert what an upgrade does before the drain. The kubelet keeps running."""
        return [*self._holds_and_repository(worker), *self._restore_files(worker), self._downgrade_kubeadm(worker)]

    def roll_back_kubelet(self, target: KubeletRollback, *, with_kubeadm: bool) -> None:
        """Add the waves that take a node out of service, and return it with its old kubelet."""
        node, version = target.node, str(target.to)
        control_planes = self.request.control_planes

        def preparation() -> Steps:
            steps = self._holds_and_repository(target)
            if not target.originals:  # the old kubelet has never run with the present settings
                check = CheckKubelet.Params(version=version, accepted=FLAGS_REFUSED.is_accepted(self.options.accept))
                steps.append(self.build.step(node, check, FETCH_S))
            return steps

        def work() -> Steps:
            kubelet = DowngradePackages.Params(
                version=version, packages=KUBELET_PACKAGES, control_planes=control_planes
            )
            has_static_pods = node in control_planes  # another kubelet restarts them
            checks = ("node", "daemons", "api", "etcd") if has_static_pods else ("node", "daemons")
            return [
                *self.maintenance.release_virtual_ip(node),
                *self._restore_files(target),
                self.build.step(node, kubelet, PACKAGE_S, id_suffix=":kubelet"),
                *([self._downgrade_kubeadm(target)] if with_kubeadm else []),
                self.maintenance.gate(
                    node, "back", *checks, version=version, require_stable_api=has_static_pods, rollback=True
                ),
                *self.maintenance.restore_virtual_ip(node),
            ]

        self._maintain(node, preparation, work)

    def roll_back_control_plane(self, target: ControlPlaneRollback) -> None:
        """Add the waves of a control plane node."""
        node, to, request = target.node, target.to, target.request
        self._maintain(
            node,
            lambda: [*self._restore_holds(node), *control_plane_plan.preparation_steps(self.build, node, to, request)],
            lambda: list(control_plane_plan.downgrade_steps(self.build, node, to, target.manifest_backups, request)),
        )

    def tidy(self, nodes: Collection[str]) -> None:
        """Remove the files of this run, and those that the stopped upgrade has left on any host."""
        self.wave(*([self.build.step(node, TidyHost.Params(), FILE_S)] for node in nodes))
        if upgrade := self.request.stopped_upgrade:
            control_plane_plan.add_upgrade_cleanup(self._cleanup, upgrade.plan, sorted(self.request.reachable))

    def _maintain(self, node: str, preparation: Callable[[], Steps], work: Callable[[], Steps]) -> None:
        """Do the work on a cordoned node, with the checks of an upgrade around it."""
        maintenance = self.maintenance

        def work_and_probe() -> Steps:
            timeout_s = self.options.settings.recovery_timeout_s or None
            return [*work(), self.build.step(node, ProbeNode.Params(), timeout_s)]

        steps = [maintenance.baseline(node), *maintenance.begin_node(node), *preparation()]
        is_down = node in self.request.down
        # The last step is replaced by an uncordon that also removes an inherited cordon.
        cordon, *rest, _ = control_plane_plan.out_of_service(maintenance, node, work_and_probe, drains=not is_down)
        steps += [cordon, *self._delete_stuck_pods(node), *rest, self._uncordon(node, cordon_step_id=cordon.id)]
        steps += maintenance.end_node(node, maintenance.gate(node, "settled", *maintenance.recovery_checks(node)))
        self.build.wave(steps)
        self._end_drains_of_upgrade([node])

    def _delete_stuck_pods(self, node: str) -> Steps:
        pods = self.request.stuck_pods.get(node, ())
        params = DeleteFailingPods.Params(pods=tuple(pods), grace_period_s=self.options.drain_params.grace_period_s)
        return [self.build.step(node, params, FILE_S)] if pods else []

    def _uncordon(self, node: str, *, cordon_step_id: str) -> Step[Any]:
        params = UncordonAfterMaintenance.Params(
            cordon_step_id=cordon_step_id,
            owner=self.options.owner,
            inherited_from=self.request.inherited_cordons.get(node, ""),
        )
        return self.build.step(node, params, QUICK_STEP_S)

    def _end_drains_of_upgrade(self, nodes: Collection[str]) -> None:
        """End what the stopped upgrade has begun on nodes, such as their exclusion from load balancers."""
        if upgrade := self.request.stopped_upgrade:
            on_nodes = without_nodes(upgrade.plan, set(upgrade.plan.nodes()).difference(nodes))
            end_drains(self._cleanup, on_nodes, upgrade.history)
            handover.undo(self._cleanup, on_nodes, upgrade.history)

    def _restore_holds(self, node: str) -> Steps:
        """Hold the packages again whose holds an interrupted installation of the upgrade has lifted."""
        upgrade = self.request.stopped_upgrade
        waves = hold_again(upgrade.run, upgrade.plan, upgrade.history) if upgrade else ()
        holds = [step for wave in waves for step in wave.steps() if step.node == node]
        # With `undone_run`, the whole plan would count as an undo.
        return [self.build.step(node, msgspec.structs.replace(each.params, undone_run=""), FILE_S) for each in holds]

    def _holds_and_repository(self, target: KubeletRollback) -> Steps:
        if not target.uses_packages:
            return []
        repository = self.build.step(target.node, SetPackageRepository.Params(minor=minor(target.to)), FILE_S)
        return [*self._restore_holds(target.node), repository]

    def _restore_files(self, target: KubeletRollback) -> Steps:
        if not target.originals:
            return []
        steps: Steps = [
            self.build.step(target.node, RestoreKubeletConfig.Params(copies=f"{target.originals}/files"), FILE_S)
        ]
        if target.units:
            units = RestoreKubeletFiles.Params(directory=target.originals, units=target.units)
            steps.append(self.build.step(target.node, units, FILE_S))
        return steps

    def _downgrade_kubeadm(self, target: KubeletRollback) -> Step[Any]:
        params = DowngradePackages.Params(version=str(target.to), packages=("kubeadm",))
        return self.build.step(target.node, params, PACKAGE_S, id_suffix=":kubeadm")
