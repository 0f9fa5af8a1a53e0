"""The plans to upgrade systemd services, and to roll back one host. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import msgspec

from orchestrator.cluster.facts.services import API_SERVER, CONTROLLER_MANAGER, ETCD, KUBELET, PROXY, SCHEDULER
from orchestrator.commands.upgrade.services.steps import SwitchParams
from orchestrator.engine.plan import PlanBuilder
from orchestrator.maintenance.backups.take_snapshot import SnapshotParams
from orchestrator.maintenance.packages.staging_steps import STAGE_FILES_S, StageFilesParams
from orchestrator.maintenance.rolling.hooks import HookParams, PauseParams, TidyParams
from orchestrator.maintenance.rolling.plan import PATCH_S, MaintenanceOptions, MaintenanceSteps

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

    from orchestrator.commands.upgrade.options import UpgradeOptions
    from orchestrator.commands.upgrade.services.facts import PlacedService
    from orchestrator.engine.plan import Plan, Step
    from orchestrator.kube.versions import Stage, Version
    from orchestrator.maintenance.eviction.params import DrainParams
    from orchestrator.maintenance.packages.files.facts import ProgramFile
    from orchestrator.maintenance.storage.records import RecordedHost

    #: Returns the files that a service needs for a version: its binary first, then its tools.
    FilesFor = Callable[[PlacedService, Version], Sequence[ProgramFile]]

#: Timeouts in seconds.
SNAPSHOT_S = 1800.0
SWITCH_S = 900.0
MANAGERS = (CONTROLLER_MANAGER, SCHEDULER)
OF_NODES = (KUBELET, PROXY)


@dataclass(frozen=True, slots=True)
class ServiceLayout:
    """Which services are where."""

    services: tuple[PlacedService, ...]  # of all hosts, in the order of components; the etcd leader after followers
    selected: frozenset[str]  # the hosts to upgrade
    nodes: frozenset[str] = frozenset()  # the hosts that are nodes
    members: tuple[str, ...] = ()  # the hosts of etcd members, whether services or static pods
    snapshot: str = ""  # the host that takes snapshots of etcd; "" if none can
    elected: frozenset[str] = field(default_factory=frozenset)  # the components that have a leader
    servers: tuple[str, ...] = ()  # the hosts of API servers, whether services or static pods
    recorded: tuple[RecordedHost, ...] = ()  # where these and the members are, for a restore without the API

    def of(self, *components: str) -> tuple[PlacedService, ...]:
        """Return the services of these components."""
        return tuple(placed for placed in self.services if placed.component in components)

    def behind(self, to: Version, *components: str) -> tuple[PlacedService, ...]:
        """Return the selected services of these components that are older than a version."""
        return tuple(placed for placed in self.of(*components) if placed.host in self.selected and placed.behind(to))

    @property
    def control_planes(self) -> tuple[str, ...]:
        """The hosts of API servers."""
        return tuple(placed.host for placed in self.of(API_SERVER))


def upgrade(
    layout: ServiceLayout, etcd: Sequence[Version], path: Sequence[Stage], options: UpgradeOptions, files: FilesFor
) -> Plan:
    """Plan the upgrade: etcd through its versions, then Kubernetes through its own."""
    plan = ServiceUpgrade(PlanBuilder(plan=options.name), layout, options, files)
    for version in etcd:
        plan.upgrade_etcd(version)
    for stage in path:
        plan.upgrade_kubernetes(stage.to, with_workers=stage.workers)
    plan.tidy()
    title = f"upgrade to {path[-1].to}" if path else f"upgrade etcd to {etcd[-1]}" if etcd else "upgrade"
    return plan.build.plan("upgrade", title)


class ServiceUpgrade:
    """Adds the steps of an upgrade to a plan, one version after another."""

    def __init__(self, build: PlanBuilder, layout: ServiceLayout, options: UpgradeOptions, files: FilesFor) -> None:
        self.build, self.layout, self.options, self.files = build, layout, options, files
        self.steps = MaintenanceSteps(build, layout.control_planes, options, reason="Kubernetes upgrade")
        self.pause_after = options.pause_after  # "" after the pause
        self.after: dict[str, str] = {}  # host -> the latest step that switches its API server
        self.touched: dict[str, None] = {}

    def upgrade_etcd(self, to: Version) -> None:
        """Upgrade the members one by one, the leader last. Each waits until the others have a quorum."""
        if members := self.layout.behind(to, ETCD):
            self.prepare(members, to)
        for member in members:
            steps = [*self.hooked(member.host, self.switches([member], to))]
            # systemd also restarts an API server whose unit has `Requires=etcd.service`.
            steps += [self.steps.gate(member.host, "served", "api")] if self.layout.control_planes else []
            self.build.wave(steps)

    def upgrade_kubernetes(self, to: Version, *, with_workers: bool) -> None:
        """Upgrade so that nothing is ever newer than an API server. Source: "Version Skew Policy", upgrade order."""
        layout, wave, size = self.layout, self.build.wave, self.options.max_unavailable
        servers, managers = layout.behind(to, API_SERVER), _by_host(layout.behind(to, *MANAGERS))
        nodes = _by_host(layout.behind(to, *OF_NODES))
        planes = [name for name in nodes if name in layout.control_planes]
        workers = [name for name in nodes if name not in planes and with_workers]
        if not (servers or managers or planes or workers):
            return
        self.prepare([*servers, *layout.behind(to, *MANAGERS), *(s for n in planes + workers for s in nodes[n])], to)
        for server in servers:
            wave(self.server_steps(server, to))
            self.pause("first-control-plane", server.host)
        for name, services in managers.items():
            wave(self.hooked(name, self.switches(services, to)))
        if servers and (planes or workers):
            # A kubelet that lost its watch with an API server's restart stops no pods, so a drain would stall.
            wave([self.steps.gate(servers[0].host, "followed", "api", "watches")])
        for name in planes:
            wave(self.node_steps(nodes[name], to))
        if last := [*(server.host for server in servers), *managers, *planes][-1:]:
            self.pause("control-planes", last[0])
        for start in range(0, len(workers), size):
            wave(*(self.node_steps(nodes[name], to) for name in workers[start : start + size]))
            self.pause("first-worker", workers[start])

    def prepare(self, services: Iterable[PlacedService], to: Version) -> None:
        """Take a snapshot of etcd, and stage the new binaries next to the old ones, without disruption."""
        self.snapshot(to)
        lanes = []
        for name, own in _by_host(services).items():
            self.touched[name] = None
            programs = tuple(file for placed in own for file in self.files(placed, to))
            lanes.append([self.build.step(name, StageFilesParams(programs=programs), STAGE_FILES_S)])
        self.build.wave(*lanes)

    def snapshot(self, before: Version) -> None:
        """Take a snapshot of etcd, if a host can."""
        if host := self.layout.snapshot:
            self.touched[host] = None
            params = SnapshotParams(
                file=f"{self.options.name}-{before}.db",
                reason="pre-upgrade",
                control_planes=self.layout.servers,
                hosts=self.layout.recorded,
            )
            self.build.add(host, params, SNAPSHOT_S)

    def server_steps(self, server: PlacedService, to: Version) -> Iterator[Step[Any]]:
        """Restart an API server while the others serve. The next one waits until load balancers use it again."""

        def restart() -> Iterator[Step[Any]]:
            yield from self.switches([server], to)
            yield self.steps.gate(server.host, "upgraded", "api", lasting=True)

        yield self.steps.baseline(server.host)
        if server.service.runs and all(placed.service.runs for placed in self.layout.of(API_SERVER)):
            yield self.steps.gate(server.host, "before", "api")
        yield from self.hooked(server.host, restart())

    def node_steps(self, services: Sequence[PlacedService], to: Version) -> Iterator[Step[Any]]:
        """Upgrade kubelet and kube-proxy on a drained node. A host that is not a node has nothing to drain."""
        name, steps = services[0].host, self.steps
        if name not in self.layout.nodes:
            yield from self.hooked(name, self.switches(services, to))
            return

        def out_of_service() -> Iterator[Step[Any]]:
            yield steps.cordon(name)
            yield from steps.wait_for_jobs(name)
            yield (drain := steps.drain(name))
            yield from self.switches(services, to, drain)
            version = str(to) if services[0].component == KUBELET else ""
            yield steps.gate(name, "upgraded", "node", "daemons", version=version)
            yield steps.uncordon(name)

        yield steps.baseline(name)
        yield from self.hooked(name, out_of_service())
        yield steps.gate(name, "settled", "owners", "budgets")

    def switches(
        self, services: Iterable[PlacedService], to: Version, drain: Step[DrainParams] | None = None
    ) -> Iterator[Step[Any]]:
        """Switch services of one host, one after another."""
        servers = {placed.host: placed.service.unit for placed in self.layout.of(API_SERVER)}
        for placed in services:
            params = msgspec.structs.replace(
                _switch(self.layout, placed, to, drain),
                tools=tuple(file.place for file in self.files(placed, to)[1:]),
                servers=None if placed.component == ETCD else servers,
                after=dict(self.after),
                close_connections=self.options.close_connections,
            )
            step = self.build.step(placed.host, params, SWITCH_S, f":{placed.component}")
            if placed.component == API_SERVER:
                self.after[placed.host] = step.id
            yield step

    def hooked(self, host: str, steps: Iterable[Step[Any]]) -> Iterator[Step[Any]]:
        """Wrap steps in the user's hooks."""
        for when, hook, then in (("before", self.options.before, steps), ("after", self.options.after, ())):
            if hook:
                params = HookParams(argv=hook.argv, run_timeout_s=hook.timeout_s, on_node=hook.on_node)
                yield self.build.step(host, params, hook.timeout_s + PATCH_S, f":{when}")
            yield from then

    def pause(self, after: str, host: str) -> None:
        """Stop the run here, if the user wants that and it has not stopped before."""
        if self.pause_after == after:
            self.pause_after = ""
            self.build.add(host, PauseParams(why=f"after the {after.replace('-', ' ')}"), None)

    def tidy(self) -> None:
        """Remove the output files of detached commands from the hosts."""
        if self.touched:
            self.build.wave(*([self.build.step(name, TidyParams(), PATCH_S)] for name in self.touched))


def _by_host(services: Iterable[PlacedService]) -> Mapping[str, list[PlacedService]]:
    hosts: dict[str, list[PlacedService]] = {}
    for placed in services:
        hosts.setdefault(placed.host, []).append(placed)
    return hosts


def _switch(layout: ServiceLayout, placed: PlacedService, to: Version, drain: Step[DrainParams] | None) -> SwitchParams:
    in_pod = placed.host in layout.members and placed.host not in [member.host for member in layout.of(ETCD)]
    restarts_member = placed.component == ETCD or (placed.component == KUBELET and in_pod)
    return SwitchParams(
        component=placed.component,
        unit=placed.service.unit,
        program=placed.service.program,
        version=str(to),
        control_planes=layout.control_planes,
        members=layout.members if restarts_member else (),
        elected=placed.component in layout.elected,
        drain=drain.params if drain else None,
        drained=drain.id if drain else "",
        takes_out=placed.component in (ETCD, API_SERVER),
    )


def rollback(
    layout: ServiceLayout,
    services: Sequence[PlacedService],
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
    steps = MaintenanceSteps(build, layout.control_planes, options, reason=f"back to {to}")
    of_node = [placed for placed in reversed(services) if placed.component in OF_NODES]
    others = [placed for placed in reversed(services) if placed.component not in OF_NODES]

    def back(placed: PlacedService, drain: Step[DrainParams] | None = None) -> Step[Any]:
        own = tuple(path for path in placed.tools.values() if path in tools)
        params = msgspec.structs.replace(_switch(layout, placed, to, drain), tools=own, rollback=True)
        return build.step(name, params, SWITCH_S, f":{placed.component}")

    def lane() -> Iterator[Step[Any]]:
        # A kubelet that is not running stops no pods, so a drain would wait forever.
        drains = of_node and name in layout.nodes and not api_down and all(placed.service.runs for placed in of_node)
        if drains:
            yield steps.cordon(name)
            yield from steps.wait_for_jobs(name)
            yield (drain := steps.drain(name))
        yield from (back(placed, drain if drains else None) for placed in of_node)
        yield from map(back, others)
        if of_node and name in layout.nodes and not api_down:
            version = str(to) if of_node[-1].component == KUBELET else ""
            yield steps.gate(name, "back", "node", "daemons", version=version, rollback=True)
        if drains:
            yield steps.uncordon(name)
        yield build.step(name, TidyParams(), PATCH_S)

    build.wave(lane())
    return build.plan("rollback", f"roll back {name} to {'etcd ' if services[0].component == ETCD else ''}{to}")
