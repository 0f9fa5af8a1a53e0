"""The waves of an upgrade with kubeadm. Pure.

Source: kubeadm's documentation, "Upgrading kubeadm clusters". On each node: install kubeadm, run `kubeadm upgrade`,
drain, upgrade the kubelet, uncordon.

The plan contains all steps of a node, even finished ones: their `decide` returns Done. Only fully upgraded workers are
left out.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from orchestrator.cluster.facts.kubeadm import SYSTEM_VERIFICATION, with_version
from orchestrator.commands.upgrade.chores.steps import CorrectCriSocket, RemoveKubeletFlags
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.kubelet_check_steps import FLAGS_REFUSED, CheckKubelet
from orchestrator.commands.upgrade.method import Steps, UpgradeMethod
from orchestrator.commands.upgrade.options import UpgradeOptions
from orchestrator.commands.upgrade.runtime.plan import RuntimePlanner
from orchestrator.commands.upgrade.steps import UpgradeKubelet, UpgradeWithKubeadm
from orchestrator.commands.upgrade.timeouts import FETCH_S, FILE_S, KUBEADM_EXTRA_S, PACKAGE_S, SNAPSHOT_S
from orchestrator.engine.plan import PlanBuilder, Step, StepParams
from orchestrator.errors import BadUsage
from orchestrator.kube.versions import Stage, Version, minor
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.health.verification.addon_steps import ProbeAddons
from orchestrator.maintenance.kubeadm.edits import comparison_steps, patches
from orchestrator.maintenance.kubeadm.edits.put_back_steps import OverrideUnits, PutBackEdits
from orchestrator.maintenance.kubeadm.edits.steps import KeptEdit, VerifyEdits, WritePatches
from orchestrator.maintenance.kubeadm.edits.unplanned import Setting
from orchestrator.maintenance.kubeadm.packages.staging_steps import STAGE_FILES_S, StageFiles
from orchestrator.maintenance.kubeadm.packages.steps import (
    InstallPackages,
    MoveRepository,
    PrefetchPackages,
    SetPackageRepository,
)
from orchestrator.maintenance.nodes.membership.add.plan import AddRequest
from orchestrator.maintenance.nodes.membership.replace.plan import replace_batch
from orchestrator.maintenance.nodes.updates import plan as os_updates
from orchestrator.maintenance.nodes.updates.plan import HostTask
from orchestrator.maintenance.run_steps import TidyHost

KUBELET_PACKAGES = ("kubelet", "kubectl")
ALL_PACKAGES = ("kubeadm", *KUBELET_PACKAGES)
#: The label of the check that a kubelet watches the restarted API server again. Journals store it in step IDs.
_KUBELET_RECONNECTED = "followed"
#: Before, the first control plane node upgrades the addons. Source: kubeadm 1.28, `UpgradeAddonsBeforeControlPlane`.
_ADDONS_COME_LAST_SINCE = (1, 28)


@dataclass(frozen=True, slots=True)
class UpgradeNode:
    """A node of the cluster, and what its upgrade depends on."""

    name: str
    control_plane: bool
    has_etcd: bool = True
    etcd_leader: bool = False
    uses_own_api_server: bool = True  # its kubelet uses only the API server of the same host
    selected: bool = True
    installed_version: Version | None = None  # the version of all components on the node; None if they differ
    os_work: HostTask | None = None  # OS updates and a reboot, during the same drain
    uses_packages: bool = True
    is_container: bool = False
    #: Version -> the binaries and images that a host without packages gets from this machine.
    files: Mapping[Version, StageFiles.Params] = field(default_factory=dict)
    edits: tuple[KeptEdit, ...] = ()  # the manual edits to keep; on a control plane node, also those of the objects
    edited_units: tuple[str, ...] = ()  # the packages' systemd files that were edited
    kept_units: tuple[str, ...] = ()  # those among them to keep
    announced: tuple[Setting, ...] | None = None  # the settings that the plan lets change; None if it could not compare
    dead_flags: Mapping[Version, tuple[str, ...]] = field(default_factory=dict)  # by the kubelet that rejects them
    cri_socket: str = ""  # the socket that its kubelet uses, if kubeadm has another one


@dataclass(slots=True)
class _PlannedSoFar:
    """The kubeadm steps that the plan has for the current version. A worker may get them a wave before its drain."""

    installed_on: set[str] = field(default_factory=set)
    ran_on: set[str] = field(default_factory=set)
    upgrade_step_ids: dict[str, str] = field(default_factory=dict)  # control plane node -> its `kubeadm upgrade`


class KubeadmMethod(UpgradeMethod):
    """Upgrades a cluster whose control plane runs as kubeadm's static pods.

    The planner calls `begin`; then, for each version, `prepare`, `upgrade_control_plane`, and `upgrade_workers` for
    each batch; and finally `end`. They add waves to `self.build`, a `PlanBuilder`. `self.maintenance` creates the
    steps that all node maintenance shares: drains, hooks and health checks.
    """

    def __init__(
        self, build: PlanBuilder, options: UpgradeOptions, facts: UpgradeFacts, nodes: Sequence[UpgradeNode]
    ) -> None:
        super().__init__(build, options, facts, [node.name for node in nodes if node.control_plane])
        self.facts = facts
        self.nodes = {node.name: node for node in nodes}  # workers are upgraded in this order
        self.control_planes = [node for node in control_plane_order(nodes) if node.selected]
        #: Node -> its OS updates and reboot. The node's first drain takes them from here, and `end` plans the rest.
        self._unplanned_os_work = {n.name: n.os_work for n in nodes if n.selected and n.os_work and not n.os_work.idle}
        self._unplanned_sockets = {node.name: node.cri_socket for node in nodes if node.cri_socket}
        self._planned = _PlannedSoFar()
        self._runtime = RuntimePlanner(self.maintenance, facts.runtimes, facts.hops)

    def begin(self, path: Sequence[Stage]) -> None:
        """Refuse an upgrade without any node."""
        if path and not any(node.selected for node in self.nodes.values()) and not self.facts.replacements:
            remedy = "pass node names, or none to upgrade all nodes"
            raise BadUsage("no node is selected for the upgrade", remedy=remedy)

    def workers_behind(self, to: Version) -> list[str]:
        """Return the selected workers that are older than `to`. The others are not drained again."""
        return [
            node.name for node in self.nodes.values() if not node.control_plane and node.selected and behind(node, to)
        ]

    def prepare(self, to: Version, workers: Sequence[str]) -> None:
        """Take an etcd snapshot, and download packages and images."""
        self._planned = _PlannedSoFar()
        upgraded = [*self.control_planes, *(self.nodes[name] for name in workers)]
        if not upgraded:
            return
        snapshot_node = next((node for node in self.control_planes if node.has_etcd), None)
        lanes = []
        for node in upgraded:
            snapshot = self._snapshot(node, to) if node is snapshot_node else []
            lanes.append([*snapshot, *self._send_files(node, to), *self._download(node, to)])
        # The other nodes may run addons, and need their images.
        names = {node.name for node in upgraded}
        lanes += [self._send_files(node, to) for node in self.nodes.values() if node.name not in names]
        self.build.wave(*lanes)

    def upgrade_control_plane(self, to: Version, first_workers: Sequence[str]) -> None:
        """Upgrade the static pods and the kubelet of each control plane node.

        A kubelet must not be newer than its API server. So the order depends on which servers the kubelets use:

            only their own:  pods of cp-1, kubelet of cp-1, pods of cp-2, kubelet of cp-2
            any of them:     pods of cp-1, pods of cp-2, and then the "deferred" kubelets of cp-1 and cp-2
        """
        early_workers = self._workers_to_prepare_early(first_workers)
        for node in self.control_planes:
            is_last = node is self.control_planes[-1]
            self._upgrade_control_plane_node(node, to, early_workers if is_last else ())
            self.pause_if_requested("first-control-plane", node.name)
        for node in self.control_planes:
            if self._has_deferred_kubelet(node, to):
                self.build.wave(self._upgrade_deferred_kubelet(node, to))
        if self.control_planes:
            self.pause_if_requested("control-planes", self.control_planes[-1].name)

    def _upgrade_control_plane_node(self, node: UpgradeNode, to: Version, early_workers: Sequence[UpgradeNode]) -> None:
        """Add the waves of one node. To save time, `early_workers` install kubeadm during its `kubeadm upgrade`."""
        preparation = [*self.baseline_and_before_hook(node, to), *self.install_kubeadm_once(node, to)]
        extra_drain = self._runtime.extra_drain(node.name, to)
        if not early_workers and not extra_drain:
            self.build.wave([*preparation, *self._upgrade_components(node, to)])
            return
        # In a wave of its own, so that the workers start only after this node's checks and installation succeeded.
        self.build.wave([*preparation, *extra_drain])
        worker_lanes = [self.install_kubeadm_once(worker, to) for worker in early_workers]
        self.build.wave(self._upgrade_components(node, to), *worker_lanes)

    def _upgrade_components(self, node: UpgradeNode, to: Version) -> Steps:
        """Upgrade the static pods of a control plane node, and then its kubelet, unless that is deferred."""
        steps = [*self.run_kubeadm_once(node, to), *self._wait_for_control_plane(node, to)]
        if self._upgrades_addons(node, to):
            steps.append(self.build.step(node.name, ProbeAddons.Params(), self.options.gate_s))
        if self._has_deferred_kubelet(node, to):
            return steps + self._restore_ip_and_run_hook(node)
        return steps + self._upgrade_kubelet_and_tidy(node, to)

    def _upgrades_addons(self, node: UpgradeNode, to: Version) -> bool:
        """Return whether kubeadm may replace kube-proxy and CoreDNS on this node: no API server is older after it."""
        if to.major_minor < _ADDONS_COME_LAST_SINCE:
            return node is self.control_planes[0] and not self._earlier_run_applied(to)
        # Source: kubeadm 1.34, `UnupgradedControlPlaneInstances`.
        unselected = [each for each in self.nodes.values() if each.control_plane and not each.selected]
        if any(each.installed_version and behind(each, to) for each in unselected):
            return False
        outdated = [each for each in self.control_planes if behind(each, to)]
        if not outdated:
            return bool(self.facts.outdated_addons) and node is self.control_planes[-1]
        # A node with mixed versions may already have the new API server, so the last one without any also counts.
        untouched = [each for each in outdated if each.installed_version]
        return node in outdated[-1:] or node in untouched[-1:]

    def _upgrade_deferred_kubelet(self, node: UpgradeNode, to: Version) -> Steps:
        """Return to a control plane node once all API servers are upgraded."""
        return [
            self.maintenance.baseline(node.name),
            *self.maintenance.begin_node(node.name),
            *self._release_virtual_ip(node),
            *self._upgrade_kubelet_and_tidy(node, to),
        ]

    def _defers_kubelets(self) -> bool:
        """Return whether the control plane's kubelets wait for all API servers, because they may use any of them."""
        # Source: "Version Skew Policy", kubelet.
        return not all(node.uses_own_api_server for node in self.control_planes)

    def _has_deferred_kubelet(self, node: UpgradeNode, to: Version) -> bool:
        return self._defers_kubelets() and behind(node, to)

    def upgrade_workers(self, to: Version, workers: Sequence[str], next_workers: Sequence[str]) -> None:
        """Upgrade the workers. Meanwhile, the next ones do everything that needs no drain."""
        lanes = []
        for node in (self.nodes[name] for name in workers):
            lane = self.baseline_and_before_hook(node, to)
            lane += self.install_kubeadm_once(node, to)
            lane += self.run_kubeadm_once(node, to)
            lane.append(self._gate(node, "api-ready", checks=("api",)))
            lane += self._upgrade_kubelet_and_tidy(node, to)
            lanes.append(lane)
        early_workers = self._workers_to_prepare_early(next_workers)
        lanes += [[*self.install_kubeadm_once(node, to), *self.run_kubeadm_once(node, to)] for node in early_workers]
        self.build.wave(*lanes)

    def end(self, path: Sequence[Stage]) -> None:
        """Update the OS of the nodes that the upgrade did not drain, then replace workers."""
        maintenance = replace(self.maintenance, reason="operating system updates")
        hosts = os_updates.in_order(self._unplanned_os_work.values())
        os_updates.add_download_wave(maintenance, hosts, order=hosts)  # all download; the first ones also install
        os_updates.add_maintenance_waves(maintenance, hosts)
        if self.facts.replacements:  # kubelets must not be newer than API servers, so this comes last
            self._replace_workers(path[-1].to)

    # ---- the steps of one node ----------------------------------------------------------------------------------

    def baseline_and_before_hook(self, node: UpgradeNode, to: Version) -> Steps:
        """Record the cluster's health, which later checks compare with, and run the user's hook."""
        steps: Steps = [self.maintenance.baseline(node.name)]
        if node.control_plane:
            steps.append(self._gate(node, "before", checks=("api", "etcd"), version=str(to)))
        return steps + self.maintenance.begin_node(node.name)

    def install_kubeadm_once(self, node: UpgradeNode, to: Version) -> Steps:
        """Save the node's files and install the new kubeadm, unless an earlier wave does."""
        if node.name in self._planned.installed_on:
            return []
        self._planned.installed_on.add(node.name)
        save = comparison_steps.SaveOriginals.Params(
            directory=self._originals(to), known_units=node.edited_units, announced=node.announced
        )
        steps: Steps = [self.build.step(node.name, save, FILE_S)]
        if node.kept_units:
            steps.append(self.build.step(node.name, OverrideUnits.Params(files=node.kept_units), FILE_S))
        if node.uses_packages:
            move = self.build.latest(node.name, MoveRepository.Params)
            switch = SetPackageRepository.Params(minor=minor(to), move_step_id=move)
            steps.append(self.build.step(node.name, switch, FILE_S))
        steps.append(
            self.build.step(node.name, InstallPackages.Params(version=str(to), packages=("kubeadm",)), PACKAGE_S)
        )
        return steps

    def run_kubeadm_once(self, node: UpgradeNode, to: Version) -> Steps:
        """Run `kubeadm upgrade`, unless an earlier wave does. On a worker, it upgrades the kubelet's configuration."""
        # The kubelet reads the configuration when it starts. The old kubelet ignores new settings. Source: Kubernetes
        # 1.36, `pkg/kubelet/kubeletconfig/util/codec`: v1beta1 falls back to lenient decoding.
        if node.name in self._planned.ran_on:
            return []
        self._planned.ran_on.add(node.name)
        steps: Steps = []
        if socket := self._unplanned_sockets.pop(node.name, ""):
            correct = CorrectCriSocket.Params(version=str(to), summary="correct the CRI socket", socket=socket)
            steps.append(self.build.step(node.name, correct, FILE_S))
        if self._writes_patches(node):
            write = WritePatches.Params(
                version=str(to),
                install_step_id=self.build.latest(node.name, InstallPackages.Params),
                edits=node.edits,
                directory=self.options.patches,
                etcd_flags=self.etcd_flags(node),
            )
            steps.append(self.build.step(node.name, write, FILE_S))
        steps += self._release_virtual_ip(node)
        timeout_s = self.options.kubeadm_timeout_s + KUBEADM_EXTRA_S
        steps.append(self.build.step(node.name, self.kubeadm_params(node, to), timeout_s))
        if node.control_plane:
            self._planned.upgrade_step_ids[node.name] = steps[-1].id
        return steps + self._restore_and_verify(node, to)

    def _restore_and_verify(self, node: UpgradeNode, to: Version) -> Steps:
        """After kubeadm, repeat the edits that it could not keep, and check that nothing else has changed."""
        directory = self._originals(to)
        params: list[StepParams] = []
        if overwritten := tuple(edit for edit in node.edits if patches.is_put_back(edit.target, to.major_minor)):
            params.append(PutBackEdits.Params(edits=overwritten, directory=directory))
        if node.edits:
            params.append(VerifyEdits.Params(edits=node.edits))
        if node.announced is not None:
            params.append(comparison_steps.CompareWithOriginals.Params(directory=directory, version=str(to)))
        return [self.build.step(node.name, each, FILE_S) for each in params]

    def _originals(self, to: Version) -> str:
        return f"{comparison_steps.DIRECTORY}/{self.options.name}-{to}"

    def etcd_flags(self, node: UpgradeNode) -> tuple[str, ...]:
        """Return the flags that the node's etcd needs in addition to kubeadm's."""
        # An upgrade lists only the member itself in `--initial-cluster`. Without this flag, a member that loses its
        # disk would start a new, empty cluster, and its API server would accept writes. Source: kubeadm 1.34,
        # `getEtcdCommand`; also observed on a real cluster.
        members = sum(1 for each in self.nodes.values() if each.control_plane and each.has_etcd)
        return ("--initial-cluster-state=existing",) if node.control_plane and node.has_etcd and members > 1 else ()

    def _writes_patches(self, node: UpgradeNode) -> bool:
        # Patches that an earlier upgrade generated were made for its version, so they have to be written again.
        reuses_generated_patches = self.options.patches == patches.SAVED_PATCH_DIR
        has_patches = any(patches.has_patch_target(edit.target) for edit in node.edits)
        return has_patches or bool(self.etcd_flags(node)) or reuses_generated_patches

    def kubeadm_params(self, node: UpgradeNode, to: Version) -> UpgradeWithKubeadm.Params:
        """Return how kubeadm upgrades the node. The first control plane node gets `apply`, all others `node`."""
        accept = self.options.accept  # kubeadm also gets our names, and ignores those that it does not know
        if node.is_container and SYSTEM_VERIFICATION not in accept:
            accept = (*accept, SYSTEM_VERIFICATION)
        is_first_control_plane = node.control_plane and node is self.control_planes[0]
        runs_apply = is_first_control_plane and not self._earlier_run_applied(to)
        flags = [] if self.options.renews_certificates else ["--certificate-renewal=false"]
        directory = patches.SAVED_PATCH_DIR if self._writes_patches(node) else self.options.patches
        if directory:
            flags.append(f"--patches={directory}")
        return UpgradeWithKubeadm.Params(
            version=str(to),
            mode="apply" if runs_apply else "node",
            accept=accept,
            options=tuple(flags),
            control_planes=self.maintenance.control_planes,
            after=dict(self._planned.upgrade_step_ids),  # the control plane nodes that must be upgraded first
            install_step_id=self.build.latest(node.name, InstallPackages.Params),
            close_connections=self.options.close_connections,
            limit_s=self.options.kubeadm_timeout_s,
            takes_node_out_of_service=node.control_plane,
        )

    def _snapshot(self, node: UpgradeNode, to: Version) -> Steps:
        params = TakeSnapshot.Params(file=f"{self.options.name}-{to}.db", reason="pre-upgrade")
        return [self.build.step(node.name, params, SNAPSHOT_S)]

    def _send_files(self, node: UpgradeNode, to: Version) -> Steps:
        return [self.build.step(node.name, node.files[to], STAGE_FILES_S)] if to in node.files else []

    def _download(self, node: UpgradeNode, to: Version) -> Steps:
        steps: Steps = []
        if node.uses_packages or node.control_plane:
            move = self.build.latest(node.name, MoveRepository.Params)
            params = PrefetchPackages.Params(
                version=str(to), packages=ALL_PACKAGES, images=node.control_plane, move_step_id=move
            )
            steps.append(self.build.step(node.name, params, FETCH_S))
        if behind(node, to) and node.name in self._unplanned_os_work:
            steps += os_updates.fetch_steps(self.maintenance, self._unplanned_os_work[node.name])
        return steps

    def _wait_for_control_plane(self, node: UpgradeNode, to: Version) -> Steps:
        """Wait until the cluster has recovered from the restart of the node's static pods."""
        version = str(to)
        steps: Steps = []
        if self._defers_kubelets():  # otherwise, `_check_new_kubelet` has these checks before the next node starts
            checks = ("components", "api", "etcd")
            steps.append(self._gate(node, "static-pods", checks=checks, version=version, api_must_stay_up=True))
        # A kubelet that lost its watch with the API server's restart terminates no pods: a drain would hang.
        # The gate gets the drain's parameters, so that it only checks the API if there are no pods to evict.
        drain = msgspec.to_builtins(self.maintenance.options.drain_params)
        steps.append(
            self._gate(node, _KUBELET_RECONNECTED, checks=("api", "leaders", "watches"), version=version, drain=drain)
        )
        return steps

    def _upgrade_kubelet_and_tidy(self, node: UpgradeNode, to: Version) -> Steps:
        """If the node is outdated, drain it and upgrade its kubelet. Then clean up the host."""
        tidy = self.build.step(node.name, TidyHost.Params(), FILE_S)
        if behind(node, to):
            return [*self._drain_and_upgrade_kubelet(node, to), tidy]
        # No later health check would see the pods of the new addons.
        gates = [self._gate(node, "addons", checks=("daemons", "api"))] if self.facts.outdated_addons else []
        return [*gates, *self._restore_ip_and_run_hook(node), tidy]

    def _release_virtual_ip(self, node: UpgradeNode) -> Steps:
        """Move the API's virtual IP to another node. OS updates and a reboot may also stop a load balancer."""
        return self.maintenance.release_virtual_ip(node.name, stops_host=node.name in self._unplanned_os_work)

    def _restore_ip_and_run_hook(self, node: UpgradeNode) -> Steps:
        """Let the node hold the API's virtual IP again, and run the user's `--after-node` hook."""
        return [*self.maintenance.restore_virtual_ip(node.name), *self.options.hooks.after_steps(self.build, node.name)]

    def _drain_and_upgrade_kubelet(self, node: UpgradeNode, to: Version) -> Steps:
        """Drain the node, upgrade its kubelet and its OS, and put it back into service."""
        name, version = node.name, str(to)
        maintenance = self.maintenance
        os_work = self._unplanned_os_work.pop(name, HostTask(name, reboot=False))  # only in its first drain
        runtime = self._runtime.for_drain(name, to)

        def while_drained(drain: Step[DrainParams]) -> Steps:
            kubelet = UpgradeKubelet.Params(
                version=version,
                packages=KUBELET_PACKAGES,
                control_planes=maintenance.control_planes,
                after=dict(self._planned.upgrade_step_ids),
                drain=drain.params,
                drain_step_id=drain.id,
                close_connections=self.options.close_connections,
            )
            return [
                *os_updates.install_steps(maintenance, os_work),
                *runtime.while_drained,
                self.build.step(name, kubelet, PACKAGE_S),
                *os_updates.reboot_steps(maintenance, os_work),
                self._check_new_kubelet(node, version),
                *maintenance.restore_virtual_ip(name),
            ]

        check = CheckKubelet.Params(version=version, accepted=FLAGS_REFUSED.is_accepted(self.options.accept))
        return [
            *self._remove_dead_flags(node, to),
            self.build.step(name, check, FETCH_S),
            *runtime.before,
            *os_updates.install_in_service(maintenance, os_work),
            *maintenance.out_of_service(name, while_drained),
            *maintenance.end_node(
                name, self._gate(node, "settled", checks=maintenance.recovery_checks(name), version=version)
            ),
        ]

    def _remove_dead_flags(self, node: UpgradeNode, to: Version) -> Steps:
        if to not in node.dead_flags:
            return []
        flags = node.dead_flags[to]
        params = RemoveKubeletFlags.Params(version=str(to), summary=f"remove {', '.join(flags)}", flags=flags)
        return [self.build.step(node.name, params, FILE_S)]

    def _check_new_kubelet(self, node: UpgradeNode, version: str) -> Step[HealthGate.Params]:
        checks = self.maintenance.node_checks(node.name)
        if not node.control_plane:
            return self._gate(node, "upgraded", checks=checks, version=version)
        # The first start of a new kubelet restarts the static pods again, with the same manifests. Their mirror pods
        # get the new hashes up to 90 s later. Only the next `kubeadm upgrade` reads those, and its step waits for them.
        return self._gate(node, "upgraded", checks=checks, version=version, api_must_stay_up=True, mirrors_may_lag=True)

    def _gate(
        self, node: UpgradeNode, label: str, *, checks: Sequence[str], api_must_stay_up: bool = False, **params: Any
    ) -> Step[HealthGate.Params]:
        """Wait until the health checks pass. The label becomes part of the step's ID."""
        return self.maintenance.gate(node.name, label, *checks, require_stable_api=api_must_stay_up, **params)

    # ---- the order of the nodes ---------------------------------------------------------------------------------

    def _workers_to_prepare_early(self, workers: Sequence[str]) -> list[UpgradeNode]:
        """Return the workers that get kubeadm while other nodes are upgraded: none if a pause or a hook comes first."""
        if self.pause_after or self.options.hooks.before:
            return []
        return [self.nodes[name] for name in workers]

    def _earlier_run_applied(self, to: Version) -> bool:
        """Return whether an earlier run finished `kubeadm upgrade apply`."""
        # kubeadm stores the new version before it upgrades the addons and the kubelet settings, so check all three.
        # Source: kubeadm 1.36, `cmd/upgrade/apply.go`, the order of phases.
        has_version = _is_configured_for(self.facts.configuration, to)
        has_upgraded_node = any(node.control_plane and not behind(node, to) for node in self.nodes.values())
        return has_version and has_upgraded_node and not self.facts.outdated_addons

    def _replace_workers(self, to: Version) -> None:
        """Replace workers with new machines, `--max-unavailable` at a time."""
        replacements = {one.new.name: one for one in self.facts.replacements}
        request = AddRequest(str(to), self.maintenance.control_planes, accept=self.options.accept)
        self.soak_control_plane()
        for batch in self.batches(list(replacements)):
            replace_batch(
                self.maintenance, [replacements[name] for name in batch.nodes], self.options.machines, request
            )
            self.pause_if_requested("first-worker", batch.nodes[0])
            self.soak(batch.canaries_to_soak)


def _is_configured_for(configuration: str, version: Version) -> bool:
    """Return whether a ClusterConfiguration needs no change of its `kubernetesVersion`."""
    return bool(configuration) and with_version(configuration, str(version)) == configuration


def behind(node: UpgradeNode, to: Version) -> bool:
    """Return whether a component of the node is older than `to`."""
    return node.installed_version is None or node.installed_version < to


def control_plane_order(nodes: Iterable[UpgradeNode]) -> tuple[UpgradeNode, ...]:
    """Return the control plane nodes in upgrade order: the etcd leader comes last."""
    return tuple(sorted((node for node in nodes if node.control_plane), key=lambda node: node.etcd_leader))
