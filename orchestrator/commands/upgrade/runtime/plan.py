"""When a node gets a newer containerd and a new pause image. Pure.

A hop is one version on the upgrade path; workers may skip it. A worker gets containerd in the drain for the first hop
that needs it. A control plane node needs it earlier: `kubeadm upgrade` runs before the drain, and looks for its images
with the crictl of the new version, which uses the same CRI version as the new kubelet. So it gets containerd in the
drain for the hop before, or else in an extra drain.

Source: kubeadm 1.26, `RunPullImagesCheck` in `upgrade apply`, and in `upgrade node` on control plane nodes;
kubernetes/kubeadm#2819 has the error.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from orchestrator.commands.upgrade.chores.table import pause_tag
from orchestrator.commands.upgrade.facts import RuntimeWork
from orchestrator.commands.upgrade.runtime.facts import NEW_REGISTRY_SINCE, REGISTRY
from orchestrator.commands.upgrade.runtime.steps import SetPauseImage, UpgradeContainerd
from orchestrator.engine.plan import Step
from orchestrator.kube.versions import UpgradePath, Version
from orchestrator.maintenance.nodes.updates.package_steps import FetchUpdates
from orchestrator.maintenance.nodes.updates.plan import FETCH_S, INSTALL_S
from orchestrator.maintenance.rolling.plan import MaintenanceSteps

#: Two attempts to pull the image, and two restarts.
_PAUSE_IMAGE_S = 600.0


class DrainWork(NamedTuple):
    """The steps around one drain."""

    before: list[Step[Any]]
    while_drained: list[Step[Any]]


class RuntimePlanner:
    """Creates each step once for a node, so it must be called in the order of the plan."""

    def __init__(self, maintenance: MaintenanceSteps, runtimes: Mapping[str, RuntimeWork], hops: UpgradePath) -> None:
        self._maintenance = maintenance
        self._build = maintenance.build
        self._runtimes = runtimes
        self._hops = hops

    def for_drain(self, node: str, to: Version) -> DrainWork:
        """Return the work for the drain in which the node gets the kubelet of this version."""
        needed_by = to
        if node in self._maintenance.control_planes:
            needed_by = next((hop.to for hop in self._hops if hop.to > to), to)
        download, upgrade = self._upgrade(node, to, needed_by)
        return DrainWork(download, [*upgrade, *self._pause_image(node, to)])

    def extra_drain(self, node: str, to: Version) -> list[Step[Any]]:
        """Return a drain for a control plane node whose containerd is still too old for this version's kubeadm."""
        download, upgrade = self._upgrade(node, to, needed_by=to)
        if not upgrade:
            return []
        maintenance = self._maintenance
        gate = maintenance.gate(node, "containerd", *maintenance.node_checks(node))
        return [*download, *maintenance.out_of_service(node, lambda _: [*upgrade, gate])]

    def _upgrade(self, node: str, to: Version, needed_by: Version) -> DrainWork:
        work = self._runtimes.get(node)
        is_planned = bool(self._build.latest(node, UpgradeContainerd.Params))
        if work is None or work.new is None or is_planned or not work.is_too_old_for(needed_by):
            return DrainWork([], [])
        params = UpgradeContainerd.Params(
            version=str(to),
            summary=f"containerd {str(work.new).removeprefix('v')}",
            containerd=str(work.new),
            updates=work.updates,
            control_planes=self._maintenance.control_planes,
        )
        download = self._build.step(node, FetchUpdates.Params(updates=work.updates), FETCH_S, id_suffix=":containerd")
        return DrainWork([download], [self._build.step(node, params, INSTALL_S)])

    def _pause_image(self, node: str, to: Version) -> list[Step[Any]]:
        """Change the image only once: kubeadm never changes the kubelet's flag, so the two keep agreeing."""
        work = self._runtimes.get(node)
        is_planned = bool(self._build.latest(node, SetPauseImage.Params))
        if work is None or not work.moves_pause_image or is_planned or to.major_minor < NEW_REGISTRY_SINCE:
            return []
        params = SetPauseImage.Params(
            version=str(to),
            summary="pause image",
            image=f"{REGISTRY}/pause:{pause_tag(to)}",
            control_planes=self._maintenance.control_planes,
        )
        return [self._build.step(node, params, _PAUSE_IMAGE_S)]
