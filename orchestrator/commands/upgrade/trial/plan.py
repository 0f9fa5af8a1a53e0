"""The plans of a trial: its start, its end, and its rollback."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from orchestrator.commands.upgrade.plan import (
    FETCH_S,
    FILE_S,
    KUBEADM_S,
    PACKAGE_S,
    SNAPSHOT_S,
    UpgradeBuilder,
    behind,
    control_plane_order,
)
from orchestrator.commands.upgrade.rollback.plan import KIND
from orchestrator.commands.upgrade.rollback.steps import DowngradeParams, KubeadmSettingsParams, StaticPodsParams
from orchestrator.commands.upgrade.trial.steps import EmulationParams
from orchestrator.engine.plan import PlanBuilder
from orchestrator.kube.versions import minor
from orchestrator.maintenance.backups.take_snapshot import SnapshotParams
from orchestrator.maintenance.health.health_gate import GateParams
from orchestrator.maintenance.packages.steps import PrefetchParams, RepositoryParams
from orchestrator.maintenance.rolling.hooks import TidyParams
from orchestrator.maintenance.rolling.plan import GATE_S, LASTS_S

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from orchestrator.commands.upgrade.plan import UpgradeNode
    from orchestrator.commands.upgrade.steps import KubeadmParams
    from orchestrator.engine.plan import Plan, Step
    from orchestrator.kube.versions import Version

#: What kubeadm skips in a trial. etcd cannot be downgraded again; kubelets and kube-proxy must not be newer
#: than the emulated version. Source: kubeadm 1.32 to 1.37, the phases of `upgrade apply` and `upgrade node`.
_KEPT_BACK = {
    "apply": ("--etcd-upgrade=false", "--skip-phases=upload-config/kubelet,kubelet-config,addon,post-upgrade"),
    "node": ("--etcd-upgrade=false", "--skip-phases=kubelet-config,addon,post-upgrade"),
}


class TrialBuilder(UpgradeBuilder):
    """Upgrades API servers, controller managers and schedulers, which then emulate the previous version."""

    title = "trial of"

    def upgrade_to(self, to: Version, *, with_workers: bool) -> None:
        """Upgrade the control plane nodes one at a time."""
        control_planes = control_plane_order(self.nodes)
        self.to, self.after = to, {}
        self.prepare(control_planes)
        emulation = EmulationParams(minor=self.emulated(), since=self.options.trial_since)
        self.build.add(control_planes[0].name, emulation, FILE_S)
        for node in control_planes:
            self.build.wave(self.node_steps(node))
            self.pause("first-control-plane", node.name)

    def node_steps(self, node: UpgradeNode) -> Iterator[Step[Any]]:
        """Upgrade the static pods of a control plane node."""
        name, gate = node.name, partial(self.steps.gate, node.name, version=str(self.to))
        yield self.steps.baseline(name)
        yield gate("before", "api", "etcd")
        yield from self.hook(name, "before", self.options.before)
        yield from self.kubeadm_steps(node)
        yield gate("static-pods", "components", "api", "etcd", "leaders", lasting=True)
        yield from self.hook(name, "after", self.options.after)
        yield self.build.step(name, TidyParams(), FILE_S)

    def kubeadm_params(self, node: UpgradeNode) -> KubeadmParams:
        """Skip everything that could not be rolled back."""
        params = super().kubeadm_params(node)
        options = (*params.options, *_KEPT_BACK[params.mode])
        detour = self.options.detour and len(params.control_planes) > 1
        return msgspec.structs.replace(params, options=options, emulated=self.emulated(), detour=detour)

    def emulated(self) -> str:
        """Return the minor version before the new one."""
        return f"{self.to.major}.{self.to.minor - 1}"


class FinishBuilder(UpgradeBuilder):
    """Ends the emulation, and does the rest of the upgrade."""

    title = "finish the upgrade to"

    def prepare(self, nodes: Sequence[UpgradeNode]) -> None:
        """End the trial when all downloads have succeeded."""
        super().prepare(nodes)
        self.build.add(nodes[0].name, EmulationParams(minor=""), FILE_S)

    def kubeadm_params(self, node: UpgradeNode) -> KubeadmParams:
        """Leave the addons to the last control plane node."""
        # Source: kubeadm 1.36, `UnupgradedControlPlaneInstances`: it upgrades kube-proxy as soon as all API servers
        # have the same image. After a trial they do, even though some still emulate the old version.
        params = super().kubeadm_params(node)
        if not node.control_plane:
            return params
        waiting = [other for other in control_plane_order(self.nodes) if behind(other, self.to)]
        skipped = ("--skip-phases=addon",) if node in waiting[:-1] else ()
        return msgspec.structs.replace(params, options=(*params.options, *skipped), emulated="")


@dataclass(frozen=True, slots=True)
class ReturningControlPlane:
    """A control plane node whose trial is rolled back."""

    name: str
    version: Version
    manifests: tuple[str, ...]  # the paths of kubeadm's copies; () if its static pods have the old version
    lacks_images: bool = False  # the kubelet has deleted images of the old version
    packages: bool = True  # its binaries come from packages
    uncopied: tuple[str, ...] = ()  # components whose old manifest is missing from kubeadm's backup
    address: str = ""  # its address and provider ID, to undo the run while the API server is down
    provider: str = ""


@dataclass(frozen=True, slots=True)
class TrialRollback:
    """The parameters of a trial's rollback."""

    name: str  # the name of the plan
    control_planes: tuple[str, ...]  # all of them, even those that are not rolled back
    returning: tuple[ReturningControlPlane, ...]  # in order
    member: str  # the node that takes the etcd snapshot; "" if none can
    ends: bool  # the trial is over afterwards
    detour: bool = False  # redirect new connections while an API server restarts
    keep_settings: bool = False  # the old version keeps the settings of the current manifests


def rollback(request: TrialRollback) -> Plan:
    """Plan the rollback of a trial. etcd and the kubelets never left the old version, so they are not touched."""
    build, returning = PlanBuilder(plan=request.name), request.returning

    def prepare(node: ReturningControlPlane) -> Iterator[Step[Any]]:
        if node.name == request.member:
            yield build.step(node.name, SnapshotParams(file=f"{request.name}.db", reason="pre-upgrade"), SNAPSHOT_S)
        if node.lacks_images:
            images = PrefetchParams(version=str(node.version), packages=("kubeadm",), images=True)
            yield build.step(node.name, images, FETCH_S)

    def static_pods(node: ReturningControlPlane, back: tuple[str, ...]) -> Iterator[Step[Any]]:
        version = str(node.version)
        manifests = StaticPodsParams(
            version=version,
            manifests=node.manifests,
            data="",
            etcd="",
            control_planes=request.control_planes,
            detour=request.detour,
            keep_settings=request.keep_settings,
            uncopied=node.uncopied,
            address=node.address,
            provider=node.provider,
        )
        yield build.step(node.name, manifests, KUBEADM_S)
        # Only rolled-back API servers have to respond: the new version may be broken on the others.
        gate = GateParams(
            checks=("components", "api"), version=version, control_planes=back, lasts_s=LASTS_S, noted="", rollback=True
        )
        yield build.step(node.name, gate, GATE_S, ":back")

    def kubeadm(node: ReturningControlPlane) -> Iterator[Step[Any]]:
        if node.packages:
            yield build.step(node.name, RepositoryParams(minor=minor(node.version)), FILE_S)
        yield build.step(node.name, DowngradeParams(version=str(node.version), packages=("kubeadm",)), PACKAGE_S)
        yield build.step(node.name, TidyParams(), FILE_S)

    build.wave(*map(prepare, returning))
    for done, node in enumerate(returning, start=1):
        if node.manifests or node.uncopied:
            build.wave(static_pods(node, tuple(each.name for each in returning[:done])))
    version = min(node.version for node in returning)
    if request.ends:
        build.add(returning[0].name, KubeadmSettingsParams(version=str(version)), FILE_S)
    build.wave(*map(kubeadm, returning))  # last, so that a repository outage cannot block the rollback
    return build.plan(KIND, f"roll back the trial to {version}")
