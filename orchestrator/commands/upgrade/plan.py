"""The plan of a Kubernetes upgrade: control plane nodes one at a time, then workers.

The plan contains all steps of a node, even finished ones: their `decide` returns Done. Only fully upgraded workers are
left out.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from orchestrator.cluster.facts.kubeadm import SYSTEM_VERIFICATION, with_version
from orchestrator.commands.upgrade.proxy_server import ProxyServerParams
from orchestrator.commands.upgrade.steps import KubeadmParams, KubeletParams
from orchestrator.engine.plan import PlanBuilder
from orchestrator.errors import BadUsage
from orchestrator.kube.versions import Version, WorkerOrder, minor
from orchestrator.maintenance.backups.take_snapshot import SnapshotParams
from orchestrator.maintenance.machines.add.plan import AddRequest
from orchestrator.maintenance.machines.replace.plan import replace_batch
from orchestrator.maintenance.packages.staging_steps import STAGE_FILES_S
from orchestrator.maintenance.packages.steps import InstallParams, PrefetchParams, RepositoryParams
from orchestrator.maintenance.rolling.hooks import HookParams, PauseParams, TidyParams
from orchestrator.maintenance.rolling.plan import PATCH_S, MaintenanceSteps
from orchestrator.maintenance.rolling.strategy import check_strategy
from orchestrator.maintenance.system.plan import (
    HostTask,
    download,
    fetch,
    in_order,
    install,
    install_in_service,
    maintain,
    reboot,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from orchestrator.commands.upgrade.options import HookCommand, UpgradeOptions
    from orchestrator.engine.plan import Plan, Step
    from orchestrator.kube.versions import Stage
    from orchestrator.maintenance.eviction.params import DrainParams
    from orchestrator.maintenance.packages.staging_steps import StageFilesParams

#: Timeouts in seconds. kubeadm waits up to five minutes for each of four static pods.
FETCH_S = 900.0
SNAPSHOT_S = 1800.0
FILE_S = 120.0
PACKAGE_S = 900.0
KUBEADM_S = 1800.0
#: For the checks before and after kubeadm's own time limit.
KUBEADM_EXTRA_S = 300.0
KUBELET_PACKAGES = ("kubelet", "kubectl")
ALL_PACKAGES = ("kubeadm", *KUBELET_PACKAGES)
PAUSES = ("first-control-plane", "control-planes", "first-worker")


@dataclass(frozen=True, slots=True)
class UpgradeNode:
    """A node of the cluster, and what its upgrade depends on."""

    name: str
    control_plane: bool
    etcd: bool = True  # the node has an etcd member
    etcd_leader: bool = False
    uses_own_api_server: bool = True  # its kubelet uses only the API server of the same host
    upgrade: bool = True
    at: Version | None = None  # the version of all components on the node; None if they differ
    host: HostTask | None = None  # OS updates and a reboot, during the same drain
    packages: bool = True  # its binaries come from packages
    container: bool = False  # its host is a container
    #: Version -> the binaries and images that a host without packages gets from this machine.
    files: Mapping[Version, StageFilesParams] = field(default_factory=dict)


def upgrade(
    nodes: Sequence[UpgradeNode],
    path: Sequence[Stage],
    options: UpgradeOptions,
    first: Callable[[PlanBuilder], None] = lambda _: None,
    builder: type[UpgradeBuilder] | None = None,
) -> Plan:
    """Plan the upgrade, from the etcd snapshot to the last worker. Workers are upgraded in the order of `nodes`.

    `first` adds the steps for an etcd that kubeadm does not manage. A trial has its own `builder`.
    """
    if path and not any(node.upgrade for node in nodes) and not options.replacements:
        raise BadUsage("no node is selected for the upgrade", remedy="pass node names, or none to upgrade all nodes")
    plan = (builder or UpgradeBuilder)(nodes, options)
    first(plan.build)
    for stage in path:
        plan.upgrade_to(stage.to, with_workers=stage.workers)
    # OS updates for the nodes that the Kubernetes upgrade does not drain.
    steps, others = replace(plan.steps, reason="operating system updates"), in_order(plan.hosts.values())
    download(steps, others, others)
    maintain(steps, others)
    if options.replacements:  # kubelets must not be newer than API servers, so this comes last
        plan.replace_workers(path[-1].to)
    return plan.build.plan("upgrade", f"{plan.title} {path[-1].to}" if path else "upgrade")


class UpgradeBuilder:
    """Adds the steps of an upgrade to a plan, one version after another."""

    title = "upgrade to"

    def __init__(self, nodes: Sequence[UpgradeNode], options: UpgradeOptions) -> None:
        self.build = PlanBuilder(plan=options.name)
        control_planes = tuple(node.name for node in nodes if node.control_plane)
        self.steps = MaintenanceSteps(self.build, control_planes, options, reason="Kubernetes upgrade")
        self.nodes = nodes
        self.options = options
        self.pause_after = options.pause_after  # "" after the pause
        #: Node -> its OS work that is not in the plan yet.
        self.hosts = {node.name: node.host for node in nodes if node.upgrade and node.host and not node.host.idle}

    def node_steps(self, node: UpgradeNode) -> Iterator[Step[Any]]:
        """Upgrade a node. Health checks ignore anything that was already failing at the baseline."""
        # Source: kubeadm's documentation, "Upgrading kubeadm clusters": apply, drain, kubelet, uncordon.
        name, steps, options, control_plane = node.name, self.steps, self.options, node.control_plane
        gate = partial(steps.gate, name, version=str(self.to))

        yield steps.baseline(name)
        if control_plane:
            yield gate("before", "api", "etcd")
        yield from self.hook(name, "before", options.before)
        yield from self.kubeadm[name]  # install the new kubeadm, and run `kubeadm upgrade`
        if control_plane and options.proxy_server:
            yield self.build.step(name, ProxyServerParams(server=options.proxy_server), FILE_S)
        if control_plane and self.kubelets_last:
            yield gate("static-pods", "components", "api", "etcd", lasting=True)
        if control_plane:
            # A kubelet that lost its watch with the API server's restart terminates no pods: a drain would hang.
            yield gate("followed", "leaders", "watches", drain=msgspec.to_builtins(options.flags))
        if behind(node, self.to):
            host = self.hosts.pop(name, HostTask(name, reboot=False))  # by default, nothing is done there
            yield from install_in_service(steps, host)  # updates that pods do not notice
            yield steps.cordon(name)
            yield from steps.wait_for_jobs(name)
            yield (drain := steps.drain(name))
            yield from install(steps, host)  # all other updates
            yield self.kubelet(drain)
            yield from reboot(steps, host)
            # The first start of a new kubelet restarts the static pods again.
            yield gate("upgraded", *steps.node_checks(name), lasting=control_plane)
            yield steps.uncordon(name)
            yield from self.hook(name, "after", options.after)
            yield gate("settled", *steps.pod_checks(name))
        yield self.build.step(name, TidyParams(), FILE_S)

    def upgrade_to(self, to: Version, *, with_workers: bool) -> None:
        """Upgrade control plane nodes one at a time, then workers, `max_unavailable` at a time."""
        control_planes = [node for node in control_plane_order(self.nodes) if node.upgrade]
        # Workers that an earlier run upgraded are not drained again.
        workers = [n for n in self.nodes if not n.control_plane and n.upgrade and with_workers and behind(n, to)]
        if not control_planes and not workers:
            return
        self.to = to
        self.after: dict[str, str] = {}  # control plane node -> the step that upgrades it
        self.kubeadm = {node.name: self.kubeadm_steps(node) for node in (*control_planes, *workers)}
        # A kubelet that uses any API server has to wait for all of them. Source: "Version Skew Policy", kubelet.
        self.kubelets_last = not all(node.uses_own_api_server for node in control_planes)
        self.prepare([*control_planes, *workers])
        # Steps are generated lazily. Whatever a wave does not consume of a node's steps goes into a later wave.
        wave, size, waiting = self.build.wave, self.options.max_unavailable, []
        early = self.early_workers(workers[:size])
        for node in control_planes:
            steps, meanwhile = self.node_steps(node), []
            if early and node is control_planes[-1]:
                wave(_until("packages.install", steps))
                meanwhile = [_until("packages.install", self.kubeadm[worker.name]) for worker in early]
            if self.kubelets_last and behind(node, to):
                waiting.append((node.name, steps))
                steps = _until("gate:followed", steps)
            wave(steps, *meanwhile)
            self.pause("first-control-plane", node.name)
        for name, steps in waiting:
            wave([self.steps.baseline(name), *steps])
        if control_planes:
            self.pause("control-planes", control_planes[-1].name)
        for start in range(0, len(workers), size):
            batch, following = workers[start : start + size], workers[start + size : start + 2 * size]
            wave(*map(self.node_steps, batch), *(self.kubeadm[worker.name] for worker in self.early_workers(following)))
            self.pause("first-worker", batch[0].name)

    def early_workers(self, workers: Sequence[UpgradeNode]) -> Sequence[UpgradeNode]:
        """Return workers that get kubeadm while other nodes are upgraded: none if a pause or a hook comes first."""
        return () if self.pause_after or self.options.before else workers

    def replace_workers(self, to: Version) -> None:
        """Replace workers with new machines, `max_unavailable` at a time."""
        options, size = self.options, self.options.max_unavailable
        request = AddRequest(str(to), self.steps.control_planes, accept=options.accept)
        for start in range(0, len(options.replacements), size):
            batch = options.replacements[start : start + size]
            replace_batch(self.steps, batch, options.machines, request)
            self.pause("first-worker", batch[0].new.name)

    def pause(self, after: str, node: str) -> None:
        """Add the pause that the user asked for, if this is its stage and the plan has none yet."""
        if self.pause_after == after:
            self.pause_after = ""
            self.build.add(node, PauseParams(why=f"after the {after.replace('-', ' ')}"), None)

    def prepare(self, nodes: Sequence[UpgradeNode]) -> None:
        """Take an etcd snapshot, and download packages and images while all nodes are in service."""
        member = next((node for node in nodes if node.control_plane and node.etcd), None)

        def steps(node: UpgradeNode) -> Iterator[Step[Any]]:
            if node is member:
                params = SnapshotParams(file=f"{self.options.name}-{self.to}.db", reason="pre-upgrade")
                yield self.build.step(node.name, params, SNAPSHOT_S)
            if self.to in node.files:
                yield self.build.step(node.name, node.files[self.to], STAGE_FILES_S)
            if node.name not in upgraded:  # it only gets the images of addons
                return
            if node.packages or node.control_plane:
                fetched = PrefetchParams(version=str(self.to), packages=ALL_PACKAGES, images=node.control_plane)
                yield self.build.step(node.name, fetched, FETCH_S)
            if behind(node, self.to) and (host := self.hosts.get(node.name)):
                yield from fetch(self.steps, host)

        upgraded = {node.name for node in nodes}
        others = [node for node in self.nodes if node.name not in upgraded and self.to in node.files]
        self.build.wave(*map(steps, (*nodes, *others)))

    def kubeadm_steps(self, node: UpgradeNode) -> Iterator[Step[Any]]:
        """Install kubeadm, and upgrade static pods; on a worker, upgrade the configuration of its kubelet."""
        # The kubelet reads the configuration when it starts. The old kubelet ignores new settings. Source: Kubernetes
        # 1.36, `pkg/kubelet/kubeletconfig/util/codec`: v1beta1 falls back to lenient decoding.
        name, options = node.name, self.options
        if node.packages:
            yield self.build.step(name, RepositoryParams(minor=minor(self.to)), FILE_S)
        yield self.build.step(name, InstallParams(version=str(self.to), packages=("kubeadm",)), PACKAGE_S)
        step = self.build.step(name, self.kubeadm_params(node), options.kubeadm_timeout_s + KUBEADM_EXTRA_S)
        if node.control_plane:
            self.after[name] = step.id
        yield step

    def kubeadm_params(self, node: UpgradeNode) -> KubeadmParams:
        """Return how kubeadm upgrades the node."""
        options = self.options
        accept = options.accept
        if node.container and SYSTEM_VERIFICATION not in accept:
            accept = (*accept, SYSTEM_VERIFICATION)
        return KubeadmParams(
            version=str(self.to),
            mode="apply" if node.control_plane and not self.after and not self.applied() else "node",
            accept=accept,
            options=options.options,
            control_planes=self.steps.control_planes,
            after=dict(self.after),
            kubeadm=self.build.latest(node.name, InstallParams),
            close_connections=options.close_connections,
            limit_s=options.kubeadm_timeout_s,
            takes_out=node.control_plane,
        )

    def applied(self) -> bool:
        """Return whether an earlier run finished `kubeadm upgrade apply`."""
        # Then kubeadm's configuration has the new version. kubeadm writes it before addons and kubelet settings, so
        # one control plane node has to be fully upgraded, too. Source: kubeadm 1.36, `cmd/upgrade/apply.go`, the
        # order of phases.
        configuration = self.options.configuration
        has_version = bool(configuration) and with_version(configuration, str(self.to)) == configuration
        complete = any(node.control_plane and not behind(node, self.to) for node in self.nodes)
        return complete and has_version

    def kubelet(self, drain: Step[DrainParams]) -> Step[KubeletParams]:
        """Upgrade the kubelet of a node after its drain."""
        params = KubeletParams(
            version=str(self.to),
            packages=KUBELET_PACKAGES,
            control_planes=self.steps.control_planes,
            after=dict(self.after),
            drain=drain.params,
            drained=drain.id,
            close_connections=self.options.close_connections,
        )
        return self.build.step(drain.node, params, PACKAGE_S)

    def hook(self, node: str, when: str, hook: HookCommand | None) -> Iterator[Step[Any]]:
        """Run the user's hook, if there is one."""
        if hook:
            params = HookParams(argv=hook.argv, run_timeout_s=hook.timeout_s, on_node=hook.on_node)
            yield self.build.step(node, params, hook.timeout_s + PATCH_S, f":{when}")


def _until(end: str, steps: Iterator[Step[Any]]) -> Iterator[Step[Any]]:
    """Take steps up to the one whose ID ends with `end`."""
    found = False
    while not found:
        yield (step := next(steps))
        found = step.id.endswith(end)


def behind(node: UpgradeNode, to: Version) -> bool:
    """Return whether a component of the node is older than `to`."""
    return node.at is None or node.at < to


def control_plane_order(nodes: Sequence[UpgradeNode]) -> tuple[UpgradeNode, ...]:
    """Return the control plane nodes in upgrade order: the etcd leader comes last."""
    return tuple(sorted((node for node in nodes if node.control_plane), key=lambda node: node.etcd_leader))


def check(strategy: str, pause_after: str) -> None:
    """Validate two options before the cluster is read."""
    check_strategy(strategy)
    if pause_after not in ("", *PAUSES):
        raise BadUsage(f'invalid --pause-after "{pause_after}"', remedy=f"use one of {', '.join(PAUSES)}")


def workers_mode(text: str) -> WorkerOrder:
    """Parse `--workers`."""
    try:
        return WorkerOrder(text)
    except ValueError as err:
        raise BadUsage(f'invalid --workers "{text}"', remedy="use each-hop or last") from err
