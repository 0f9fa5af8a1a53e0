"""The start and the end of a trial, as variations of an upgrade with kubeadm. Pure.

In a trial, the control plane runs the next minor version but emulates the current one, so it can still be rolled back.
The planner calls the methods below, which add waves to `self.build`. The trial's command-line options are stored on the
control plane nodes, so that the command that ends it can reuse them.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.kubeadm.plan import KubeadmMethod, UpgradeNode, behind, control_plane_order
from orchestrator.commands.upgrade.options import UpgradeOptions
from orchestrator.commands.upgrade.steps import UpgradeWithKubeadm
from orchestrator.commands.upgrade.timeouts import FILE_S
from orchestrator.commands.upgrade.trial.record import TrialOptions
from orchestrator.commands.upgrade.trial.steps import SetEmulation, store_options
from orchestrator.engine.plan import PlanBuilder
from orchestrator.kube.versions import Stage, Version
from orchestrator.maintenance.run_steps import TidyHost

_NO_EMULATION = ""
#: What kubeadm skips in a trial. etcd cannot be downgraded again; kubelets and kube-proxy must not be newer
#: than the emulated version. Source: kubeadm 1.32 to 1.37, the phases of `upgrade apply` and `upgrade node`.
_SKIP_FLAGS = {
    "apply": ("--etcd-upgrade=false", "--skip-phases=upload-config/kubelet,kubelet-config,addon,post-upgrade"),
    "node": ("--etcd-upgrade=false", "--skip-phases=kubelet-config,addon,post-upgrade"),
}


class TrialMethod(KubeadmMethod):
    """Upgrades API servers, controller managers and schedulers, which then emulate the previous version."""

    def __init__(
        self, build: PlanBuilder, options: UpgradeOptions, facts: UpgradeFacts, nodes: Sequence[UpgradeNode]
    ) -> None:
        super().__init__(build, options, facts, nodes)
        self.control_planes = list(control_plane_order(nodes))  # a trial is on all of them, or on none

    def title(self, path: Sequence[Stage]) -> str:
        """Return the title of the plan."""
        return f"trial of {path[-1].to}" if path else "upgrade"

    def workers_behind(self, to: Version) -> list[str]:
        """Leave the workers alone: kubelets must not be newer than the emulated version."""
        return []

    def upgrade_control_plane(self, to: Version, first_workers: Sequence[str]) -> None:
        """Put the emulated version into kubeadm's configuration, then upgrade only the static pods."""
        emulation = SetEmulation.Params(minor=previous_minor(to), since=self.facts.trial_since)
        stored = TrialOptions.of(self.options, emulation.minor).encode()
        _store_options_on(self.build, self.control_planes, stored)
        self.build.add(self.control_planes[0].name, emulation, FILE_S)
        checks = ("components", "api", "etcd", "leaders")
        for node in self.control_planes:
            lane = self.baseline_and_before_hook(node, to)
            lane += self.install_kubeadm_once(node, to)
            lane += self.run_kubeadm_once(node, to)
            lane.append(
                self.maintenance.gate(node.name, "static-pods", *checks, version=str(to), require_stable_api=True)
            )
            lane += self.maintenance.restore_virtual_ip(node.name)  # `run_kubeadm_once` moved it to another node
            lane += self.maintenance.end_node(node.name)
            lane.append(self.build.step(node.name, TidyHost.Params(), FILE_S))
            self.build.wave(lane)
            self.pause_if_requested("first-control-plane", node.name)  # at most once, and only if the user asked for it

    def etcd_flags(self, node: UpgradeNode) -> tuple[str, ...]:
        """Leave etcd's manifest alone."""
        return ()

    def kubeadm_params(self, node: UpgradeNode, to: Version) -> UpgradeWithKubeadm.Params:
        """Skip everything that could not be rolled back."""
        params = super().kubeadm_params(node, to)
        options = (*params.options, *_SKIP_FLAGS[params.mode])
        # While this API server restarts, redirect its new connections to another one, if there is one.
        detour = self.options.redirect_api_clients and len(params.control_planes) > 1
        return msgspec.structs.replace(params, options=options, emulated=previous_minor(to), detour=detour)


class FinishTrialMethod(KubeadmMethod):
    """Ends the emulation, and does the rest of the upgrade."""

    def title(self, path: Sequence[Stage]) -> str:
        """Return the title of the plan."""
        return f"finish the upgrade to {path[-1].to}" if path else "upgrade"

    def upgrade_control_plane(self, to: Version, first_workers: Sequence[str]) -> None:
        """End the trial, now that all downloads have succeeded, and upgrade as usual."""
        self.build.add(self.control_planes[0].name, SetEmulation.Params(minor=_NO_EMULATION), FILE_S)
        super().upgrade_control_plane(to, first_workers)

    def end(self, path: Sequence[Stage]) -> None:
        """Delete the trial's options."""
        super().end(path)
        _store_options_on(self.build, self.control_planes, text="")

    def kubeadm_params(self, node: UpgradeNode, to: Version) -> UpgradeWithKubeadm.Params:
        """Leave the addons to the last control plane node."""
        # Source: kubeadm 1.36, `UnupgradedControlPlaneInstances`: it upgrades kube-proxy as soon as all API servers
        # have the same image. After a trial they do, even though some still emulate the old version.
        params = super().kubeadm_params(node, to)
        if not node.control_plane:
            return params
        outdated_nodes = [other for other in control_plane_order(self.nodes.values()) if behind(other, to)]
        all_but_last = outdated_nodes[:-1]
        skip_flags = ("--skip-phases=addon",) if node in all_but_last else ()
        return msgspec.structs.replace(params, options=(*params.options, *skip_flags), emulated=_NO_EMULATION)


def _store_options_on(build: PlanBuilder, nodes: Sequence[UpgradeNode], text: str) -> None:
    """Add a wave that writes the trial's options to these nodes. An empty text deletes them."""
    lanes = [[store_options(build, node.name, text)] for node in nodes]
    build.wave(*lanes)


def previous_minor(version: Version) -> str:
    """Return the minor version that a trial of `version` emulates."""
    return f"{version.major}.{version.minor - 1}"
