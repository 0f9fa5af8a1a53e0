"""The plans to upgrade systemd services, and to roll back one host. Pure.

An `instance` is one service on one host. To switch it is to replace its binary and restart it. Of the shared steps,
`gate(host, name, *checks)` waits for health checks, `baseline` records the health that they compare with, and
`release_virtual_ip` and `restore_virtual_ip` move the API's virtual IP away from a host and back.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from orchestrator.cluster.facts.services import API_SERVER, CONTROLLER_MANAGER, ETCD, KUBELET, PROXY, SCHEDULER
from orchestrator.commands.upgrade.method import Steps, UpgradeMethod
from orchestrator.commands.upgrade.services.steps import SwitchService
from orchestrator.commands.upgrade.timeouts import SNAPSHOT_S
from orchestrator.engine.plan import PlanBuilder
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.kubeadm.packages.staging_steps import STAGE_FILES_S, StageFiles
from orchestrator.maintenance.rolling.plan import QUICK_STEP_S, MaintenanceOptions, MaintenanceSteps
from orchestrator.maintenance.run_steps import TidyHost

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

    from orchestrator.commands.upgrade.facts import HostService, ServiceLayout, UpgradeFacts
    from orchestrator.commands.upgrade.options import UpgradeOptions
    from orchestrator.engine.plan import Plan, Step
    from orchestrator.kube.versions import Stage
    from orchestrator.maintenance.drain.rules.params import DrainParams
    from orchestrator.maintenance.kubeadm.packages.files.facts import BinaryFile

    #: Returns the files that a service needs for a version: its binary first, then its tools.
    FilesFor = Callable[[HostService, Version], Sequence[BinaryFile]]

#: The timeout for the restart of a service.
SWITCH_S = 900.0
MANAGERS = (CONTROLLER_MANAGER, SCHEDULER)
NODE_COMPONENTS = (KUBELET, PROXY)
#: Makes a health check accept every version.
_ANY_VERSION = ""


class ServicesMethod(UpgradeMethod):
    """Upgrades components that run as systemd services: etcd through its versions, then Kubernetes through its own."""

    def __init__(self, build: PlanBuilder, options: UpgradeOptions, facts: UpgradeFacts, files: FilesFor) -> None:
        super().__init__(build, options, facts, facts.layout.control_planes)
        self.layout = facts.layout
        self.etcd_path = facts.etcd_hops
        self.files = files
        self._api_server_step_ids: dict[str, str] = {}  # host -> the latest step that switches its API server
        self._hosts_to_tidy: dict[str, None] = {}  # the hosts that have steps, as an ordered set
        self._node_services_by_version: dict[Version, Mapping[str, list[HostService]]] = {}

    def title(self, path: Sequence[Stage]) -> str:
        """Return the title of the plan."""
        return f"upgrade etcd to {self.etcd_path[-1]}" if self.etcd_path and not path else super().title(path)

    def begin(self, path: Sequence[Stage]) -> None:
        """Upgrade etcd before Kubernetes."""
        self._upgrade_etcd()

    def prepare_external_etcd(self, path: Sequence[Stage]) -> None:
        """Add what comes before kubeadm's work if etcd is a service: its upgrade, and a snapshot."""
        self._upgrade_etcd()
        if path:
            self._snapshot(path[0].to)
        self._tidy_hosts()

    def _upgrade_etcd(self) -> None:
        """Upgrade the etcd members one by one, the leader last. Each waits until the others have a quorum."""
        for to in self.etcd_path:
            members = self.layout.behind(to, ETCD)
            self._snapshot_and_stage(members, to)
            for member in members:
                self.build.wave(self._etcd_member_steps(member, to))

    def workers_behind(self, to: Version) -> list[str]:
        """Return the hosts without an API server whose kubelet or kube-proxy is older."""
        return [name for name in self._outdated_node_services(to) if name not in self.layout.control_planes]

    def prepare(self, to: Version, workers: Sequence[str]) -> None:
        """Take a snapshot of etcd, and stage the new binaries."""
        node_services = self._outdated_node_services(to)
        services = [*self.layout.behind(to, API_SERVER), *self.layout.behind(to, *MANAGERS)]
        for name in (*self._outdated_control_plane_nodes(to), *workers):
            services += node_services[name]
        self._snapshot_and_stage(services, to)

    def upgrade_control_plane(self, to: Version, first_workers: Sequence[str]) -> None:
        """Upgrade all API servers, then the controller managers and schedulers, then the kubelets next to them."""
        servers = self.layout.behind(to, API_SERVER)
        managers_by_host = _by_host(self.layout.behind(to, *MANAGERS))
        kubelet_hosts = self._outdated_control_plane_nodes(to)
        for server in servers:
            self.build.wave(self._api_server_steps(server, to))
            self.pause_if_requested("first-control-plane", server.host)
        for name, services in managers_by_host.items():
            self.build.wave(self._with_hooks(name, self._switch_steps(services, to)))
        drain_follows = bool(kubelet_hosts or first_workers)
        if servers and drain_follows:
            # A kubelet that lost its watch with an API server's restart stops no pods, so a drain would stall.
            self.build.wave([self._health_gate(servers[0].host, name="followed", checks=["api", "watches"])])
        for name in kubelet_hosts:
            self.build.wave(self._node_steps(name, to))
        upgraded_hosts = [*(server.host for server in servers), *managers_by_host, *kubelet_hosts]
        if upgraded_hosts:
            self.pause_if_requested("control-planes", upgraded_hosts[-1])

    def upgrade_workers(self, to: Version, workers: Sequence[str], next_workers: Sequence[str]) -> None:
        """Upgrade kubelet and kube-proxy on the workers."""
        self.build.wave(*(self._node_steps(name, to) for name in workers))

    def end(self, path: Sequence[Stage]) -> None:
        """Clean up."""
        self._tidy_hosts()

    def _tidy_hosts(self) -> None:
        """Remove the output files of detached commands from the hosts."""
        if self._hosts_to_tidy:
            self.build.wave(*([self.build.step(name, TidyHost.Params(), QUICK_STEP_S)] for name in self._hosts_to_tidy))

    def _snapshot(self, before: Version) -> None:
        """Take a snapshot of etcd, if a host can."""
        if host := self.layout.snapshot_host:
            self._hosts_to_tidy[host] = None
            params = TakeSnapshot.Params(
                file=f"{self.options.name}-{before}.db",
                reason="pre-upgrade",
                control_planes=self.layout.api_server_hosts,
                hosts=self.layout.host_addresses,
            )
            self.build.add(host, params, SNAPSHOT_S)

    def _outdated_node_services(self, to: Version) -> Mapping[str, list[HostService]]:
        """Return host -> its kubelet and kube-proxy, if they need the version."""
        if to not in self._node_services_by_version:
            self._node_services_by_version[to] = _by_host(self.layout.behind(to, *NODE_COMPONENTS))
        return self._node_services_by_version[to]

    def _outdated_control_plane_nodes(self, to: Version) -> list[str]:
        return [name for name in self._outdated_node_services(to) if name in self.layout.control_planes]

    def _snapshot_and_stage(self, services: Sequence[HostService], to: Version) -> None:
        """Take a snapshot of etcd, and stage the new binaries next to the old ones, without disruption."""
        if not services:
            return
        self._snapshot(to)
        lanes = []
        for name, host_services in _by_host(services).items():
            self._hosts_to_tidy[name] = None
            binaries = tuple(file for instance in host_services for file in self.files(instance, to))
            lanes.append([self.build.step(name, StageFiles.Params(programs=binaries), STAGE_FILES_S)])
        self.build.wave(*lanes)

    def _etcd_member_steps(self, member: HostService, to: Version) -> Steps:
        """Restart an etcd member. systemd also restarts an API server whose unit has `Requires=etcd.service`."""
        host = member.host
        if not self.layout.control_planes:  # a kubeadm cluster: no API server is a service
            return self._with_hooks(host, self._switch_steps([member], to))
        restart = self._with_hooks(
            host, [*self.maintenance.release_virtual_ip(host), *self._switch_steps([member], to)]
        )
        return [
            *restart,
            self._health_gate(host, name="served", checks=["api"]),
            *self.maintenance.restore_virtual_ip(host),
        ]

    def _api_server_steps(self, server: HostService, to: Version) -> Steps:
        """Restart an API server while the others serve. The next one waits until load balancers use it again."""
        lane: Steps = [self.maintenance.baseline(server.host)]
        if all(instance.service.is_running for instance in self.layout.of(API_SERVER)):
            lane.append(self._health_gate(server.host, name="before", checks=["api"]))
        restart = [
            *self.maintenance.release_virtual_ip(server.host),
            *self._switch_steps([server], to),
            self._health_gate(server.host, name="upgraded", checks=["api"], require_stable_api=True),
            *self.maintenance.restore_virtual_ip(server.host),
        ]
        return lane + self._with_hooks(server.host, restart)

    def _node_steps(self, host: str, to: Version) -> Steps:
        """Upgrade kubelet and kube-proxy on a drained node. A host that is not a node has nothing to drain."""
        services = self._outdated_node_services(to)[host]
        if host not in self.layout.nodes:
            return self._with_hooks(host, self._switch_steps(services, to))

        def work(drain: Step[DrainParams]) -> Steps:
            version = _expected_node_version(services, to)
            upgraded = self._health_gate(host, name="upgraded", checks=["node", "daemons"], version=version)
            return [*self._switch_steps(services, to, drain), upgraded]

        return [
            self.maintenance.baseline(host),
            *self.maintenance.begin_node(host),
            *self.maintenance.out_of_service(host, work),
            *self.maintenance.end_node(host, self._health_gate(host, name="settled", checks=["owners", "budgets"])),
        ]

    def _switch_steps(
        self, services: Iterable[HostService], to: Version, drain: Step[DrainParams] | None = None
    ) -> Steps:
        """Switch services of one host, one after another."""
        servers = {instance.host: instance.service.unit for instance in self.layout.of(API_SERVER)}
        steps: Steps = []
        for instance in services:
            params = msgspec.structs.replace(
                _switch_params(self.layout, instance, to, drain),
                tools=tuple(file.host_path for file in self.files(instance, to)[1:]),  # all but the service's binary
                api_server_units=None if instance.component == ETCD else servers,  # the skew policy does not cover etcd
                # These earlier steps resolve the version skew, so the preview does not show this one as blocked.
                api_server_step_ids=dict(self._api_server_step_ids),
                close_connections=self.options.close_connections,
            )
            steps.append(self.build.step(instance.host, params, SWITCH_S, f":{instance.component}"))
            if instance.component == API_SERVER:
                self._api_server_step_ids[instance.host] = steps[-1].id
        return steps

    def _health_gate(
        self,
        host: str,
        *,
        name: str,
        checks: Sequence[str],
        version: str = _ANY_VERSION,
        require_stable_api: bool = False,
    ) -> Step[Any]:
        """Return a step that waits until the checks pass. `name` becomes part of its ID."""
        return self.maintenance.gate(host, name, *checks, version=version, require_stable_api=require_stable_api)

    def _with_hooks(self, host: str, steps: Steps) -> Steps:
        return [*self.maintenance.begin_node(host), *steps, *self.maintenance.end_node(host, disrupted=False)]


def planned_switches(layout: ServiceLayout, plan: Plan) -> tuple[tuple[HostService, Version], ...]:
    """Return each service that the plan switches to a new binary, with its new version, in the plan's order."""
    by_host_and_component = {(each.host, each.component): each for each in layout.services}
    return tuple(
        (
            by_host_and_component[step.node, step.params.component],
            parse(step.params.version) or Version(0, 0, 0),  # only for the type: the plan's versions are valid
        )
        for step in plan.steps_of(SwitchService.Params)
    )


def _by_host(services: Iterable[HostService]) -> Mapping[str, list[HostService]]:
    hosts: dict[str, list[HostService]] = {}
    for instance in services:
        hosts.setdefault(instance.host, []).append(instance)
    return hosts


def _expected_node_version(switched: Iterable[HostService], to: Version) -> str:
    """Return the version for a node's health check. A node reports the version of its kubelet."""
    switches_kubelet = any(instance.component == KUBELET for instance in switched)
    return str(to) if switches_kubelet else _ANY_VERSION


def _switch_params(
    layout: ServiceLayout, instance: HostService, to: Version, drain: Step[DrainParams] | None
) -> SwitchService.Params:
    etcd_service_hosts = [member.host for member in layout.of(ETCD)]
    has_etcd_pod = instance.host in layout.etcd_hosts and instance.host not in etcd_service_hosts
    # A new kubelet restarts the static pods.
    restarts_member = instance.component == ETCD or (instance.component == KUBELET and has_etcd_pod)
    return SwitchService.Params(
        component=instance.component,
        unit=instance.service.unit,
        program=instance.service.binary_path,
        version=str(to),
        control_planes=layout.control_planes,
        etcd_hosts=layout.etcd_hosts if restarts_member else (),
        has_leader_election=instance.component in layout.elected,
        drain=drain.params if drain else None,
        drain_step_id=drain.id if drain else "",
        takes_node_out_of_service=instance.component in (ETCD, API_SERVER),  # the host then counts as out of service
    )


def rollback(
    layout: ServiceLayout,
    services: Sequence[HostService],
    to: Version,
    tools: Collection[str],
    options: MaintenanceOptions,
    *,
    api_down: bool,
) -> Plan:
    """Plan the rollback of one host's services, in reverse order. `api_down`: no API server responds.

    `tools` lists the paths of the clients for which the host has kept that version.
    """
    name = services[0].host
    build = PlanBuilder(plan=options.name, without_api=api_down)
    maintenance = MaintenanceSteps(build, layout.control_planes, options, reason=f"back to {to}")
    node_services = [instance for instance in services if instance.component in NODE_COMPONENTS]
    can_verify_node = bool(node_services) and name in layout.nodes and not api_down
    # A kubelet that is not running stops no pods, so a drain would wait forever.
    can_drain = can_verify_node and all(instance.service.is_running for instance in node_services)

    def work(drain: Step[DrainParams] | None) -> Steps:
        steps = _switch_back(maintenance, layout, services, to, tools, drain)
        if can_verify_node:
            version = _expected_node_version(node_services, to)
            checks = ("node", "daemons")
            steps.append(maintenance.gate(name, "back", *checks, version=version, rollback=True))
        return steps

    lane = maintenance.out_of_service(name, work) if can_drain else work(drain=None)
    with_hooks = options.hooks.around(build, name, lane)
    build.wave([*with_hooks, build.step(name, TidyHost.Params(), QUICK_STEP_S)])
    target = f"etcd {to}" if services[0].component == ETCD else str(to)
    # `with_verification` adds a baseline before these steps, and a check of the cluster after them.
    return build.plan("rollback", f"roll back {name} to {target}")


def _switch_back(
    maintenance: MaintenanceSteps,
    layout: ServiceLayout,
    services: Sequence[HostService],
    to: Version,
    tools: Collection[str],
    drain: Step[DrainParams] | None,
) -> Steps:
    """Switch one host's services back: first kube-proxy and the kubelet, then the control plane."""
    host = services[0].host
    node_services = [instance for instance in reversed(services) if instance.component in NODE_COMPONENTS]
    control_plane_services = [instance for instance in reversed(services) if instance.component not in NODE_COMPONENTS]
    steps: Steps = []
    for instance in (*node_services, *control_plane_services):
        required_drain = drain if instance.component in NODE_COMPONENTS else None
        params = msgspec.structs.replace(
            _switch_params(layout, instance, to, required_drain),
            tools=tuple(path for path in instance.tools.values() if path in tools),
            rollback=True,
        )
        steps.append(maintenance.build.step(host, params, SWITCH_S, f":{instance.component}"))
    interrupts_api = any(instance.component in (ETCD, API_SERVER) for instance in services)
    if interrupts_api:
        return [*maintenance.release_virtual_ip(host), *steps, *maintenance.restore_virtual_ip(host)]
    return steps
