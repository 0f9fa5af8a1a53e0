"""Prepare an upgrade of systemd services: detect them, check their flags with the new binaries, and build the plan."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from orchestrator import suggest
from orchestrator.cluster.facts.services import API_SERVER, COMPONENTS, ETCD, KUBELET, ClusterServices
from orchestrator.cluster.topology import Topology
from orchestrator.commands.upgrade.plan import upgrade
from orchestrator.commands.upgrade.preflight import applications, cluster, hosts, settings
from orchestrator.commands.upgrade.read_membership import survey_membership
from orchestrator.commands.upgrade.services import checks, facts
from orchestrator.commands.upgrade.services import plan as planner
from orchestrator.commands.upgrade.services.checks import ServiceSituation
from orchestrator.commands.upgrade.services.facts import HostProgram, HostService, RefusedSetting
from orchestrator.commands.upgrade.services.plan import MANAGERS, OF_NODES, ServiceLayout
from orchestrator.commands.upgrade.situation import HostSurvey, parse_target, read_clock, read_situation, select_hosts
from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.engine.plan import Plan, PlanBuilder
from orchestrator.errors import BadUsage, FactUnreadable, HostError, OrchestratorError, Refused
from orchestrator.kube.versions import Stage, UpgradePath, Version, minor, target, upgrade_path
from orchestrator.maintenance.backup_store.records import RecordedHost
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.quorum import ask_members
from orchestrator.maintenance.findings import CLUSTER, Finding, Severity, worst_first
from orchestrator.maintenance.health.leases import LEADER_LEASE_S
from orchestrator.maintenance.packages.files.locations import FORMS, ReleaseFiles
from orchestrator.transport.locate import network_address

if TYPE_CHECKING:
    from orchestrator.cluster.connection import Connection
    from orchestrator.cluster.protocols import ClusterReader
    from orchestrator.commands.upgrade.options import UpgradeOptions
    from orchestrator.maintenance.packages.files.facts import ProgramFile

#: The checks for kubeadm clusters that also apply without kubeadm.
_USUAL = (cluster.nodes, cluster.pods, hosts.clocks, hosts.ready, settings.apis, *applications.CHECKS)
#: The findings of other checks that need none of kubeadm's files.
_ALSO = ("EtcdSize", "Containerd", "CriO")


@dataclass(frozen=True, slots=True)
class PreparedServices:
    """The plan of an upgrade of services, with the findings of the preflight checks."""

    current: Version  # the version of the oldest API server
    path: UpgradePath
    etcd: tuple[Version, ...]
    plan: Plan
    findings: tuple[Finding, ...]
    services: tuple[HostService, ...]
    behind: tuple[str, ...]  # hosts older than `current` that were not selected, if there is nothing to do


# ---- detection ------------------------------------------------------------------------------------------------------


def recognise(app: Connection, survey: HostSurvey, *, with_files: bool) -> ClusterServices:
    """Find the services, unless kubeadm runs everything, or there is nothing to do for its external etcd."""
    seen = survey.hosts.values()
    if any(host.machines for host in seen) or not seen:
        return ClusterServices()
    if not any(API_SERVER in host.manifests for host in seen):
        # Do not connect again to a kubeadm control plane node that was just unreachable.
        silent = any(node.control_plane and node.name in survey.unreachable for node in survey.nodes)
        by_kubeadm = silent and not any(API_SERVER in host.services for host in seen)
        return ClusterServices() if by_kubeadm else Topology(app, survey.nodes).services()
    if any(ETCD in host.manifests for host in seen) or not (with_files or any(ETCD in h.services for h in seen)):
        return ClusterServices()
    found = Topology(app, survey.nodes).services(all_nodes=False)
    # In a kubeadm cluster, an API server that runs as a service belongs to some application.
    etcds = {name: replace(h, services=tuple(filter(None, [h.of(ETCD)]))) for name, h in found.hosts.items()}
    return replace(found, hosts=etcds)


def check_reached(found: ClusterServices) -> None:
    """Raise if no API server was found, and a host that should have one is unreachable."""
    if found.unreached and not found.hosts_of(API_SERVER):
        name, (why, remedy) = next(iter(found.unreached.items()))
        raise Refused(f"no node runs an API server, and {name} is unreachable: {why}", remedy=remedy)


def read_layout(
    reader: ClusterReader, found: ClusterServices, selected: Collection[str], components: Collection[str] = COMPONENTS
) -> tuple[ServiceLayout, EtcdFacts]:
    """Read the binaries of the services, and the etcd members."""
    used = list(facts.in_use(found, components))

    def programs(name: str) -> dict[str, HostProgram]:
        own = [service for host, service in used if host == name]
        words = [word for service in own for word in (service.program, *facts.tool_names(found, name, service))]
        return facts.parse_programs(reader.ask(name, facts.PROGRAMS, *words))

    there = run_all(dict.fromkeys(name for name, _ in used), programs)
    try:
        speaker, etcd = ask_members(reader, found.hosts_of(ETCD))
    except (FactUnreadable, HostError):  # a check reports that
        speaker, etcd = "", EtcdFacts()
    placed = []
    for name, service in used:
        tools = [there[name][word] for word in facts.tool_names(found, name, service) if word in there[name]]
        own = {tool.path.rpartition("/")[2]: tool.path for tool in tools if not tool.package and not tool.readonly}
        placed.append(HostService(name, service, there[name].get(service.program, HostProgram(service.program)), own))
    placed.sort(key=lambda p: (COMPONENTS.index(p.component), p.component == ETCD and facts.leads(etcd, p.service)))
    members, servers = found.hosts_of(ETCD), found.hosts_of(API_SERVER)
    places = [found.places[name] for name in dict.fromkeys((*servers, *members))]
    layout = ServiceLayout(
        tuple(placed),
        frozenset(selected),
        nodes=frozenset(name for name, host in found.hosts.items() if host.node),
        members=members,
        snapshot=speaker,
        servers=servers,
        recorded=tuple(RecordedHost(place.name, network_address(place), place.provider_id) for place in places),
    )
    return layout, etcd


def with_leaders(reader: ClusterReader, layout: ServiceLayout) -> ServiceLayout:
    """Add which components have a leader: `--leader-elect=false` is common with one control plane node."""
    leases = {component: reader.leader_lease(component) for component in MANAGERS}
    fresh = (name for name, lease in leases.items() if lease and lease.age_s < 6 * LEADER_LEASE_S)
    return replace(layout, elected=frozenset(fresh))


# ---- etcd, also in kubeadm clusters --------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class EtcdUpgrade:
    """The services of a cluster, and the etcd versions that `--files` provides."""

    found: ClusterServices
    layout: ServiceLayout
    members: EtcdFacts
    files: ReleaseFiles
    path: tuple[Version, ...]

    def files_for(self, placed: HostService, to: Version) -> tuple[ProgramFile, ...]:
        """Return the verified binary of a service, and those of its client tools that `--files` provides."""
        tools = {name: path for name, path in placed.tools.items() if to in self.files.versions(name, [str(to)])}
        architecture = self.found.hosts[placed.host].architecture
        return tuple(
            msgspec.structs.replace(self.files.program(name, to, architecture), place=path)
            for name, path in {placed.component: placed.service.program, **tools}.items()
        )

    def add_steps(self, options: UpgradeOptions, kubernetes: UpgradePath, build: PlanBuilder) -> None:
        """Add what comes before kubeadm's work: the upgrade of etcd, and a snapshot."""
        method = self.method(build, options)
        method.begin(kubernetes)
        if kubernetes:
            method.snapshot(kubernetes[0].to)
        method.end(kubernetes)

    def method(self, build: PlanBuilder, options: UpgradeOptions) -> planner.ServicesMethod:
        """Return the method that upgrades these services."""
        return planner.ServicesMethod(build, self.layout, self.path, options, self.files_for)

    def with_findings(
        self, reader: ClusterReader, plan: Plan, of_kubeadm: Sequence[Finding], say: Callable[[str], None]
    ) -> tuple[Finding, ...]:
        """Replace the etcd findings of the kubeadm checks with those for an etcd service."""
        if not self.layout.services or not (self.members.members or self.path):
            return tuple(of_kubeadm)
        situation = self.situation(reader, plan, say)
        others = [f for f in of_kubeadm if f.check not in ("ExternalEtcd", "EtcdHealth", "EtcdAlarm")]
        own = [finding for check in checks.OF_ETCD for finding in check(situation)]
        return worst_first([*others, *own, *self.unused()])

    def situation(self, reader: ClusterReader, plan: Plan, say: Callable[[str], None]) -> ServiceSituation:
        """Have each new binary check the flags on its host, and read etcd's membership data."""
        situation = ServiceSituation(self.found, self.layout, plan, self.members, self.files.versions(ETCD))
        switches: dict[str, list[tuple[HostService, Version]]] = {}
        for placed, to in situation.switches():
            switches.setdefault(placed.host, []).append((placed, to))
        if switches:
            say("Checking the flags with the new binaries")
        rejected = run_all(switches, lambda host: [self._check_flags(reader, *switch) for switch in switches[host]])
        flag_checks = {
            (host, placed.component, to): said
            for host in switches
            for (placed, to), said in zip(switches[host], rejected[host], strict=True)
        }
        membership = survey_membership(reader, checks.hosts_to_check_for_stale_members(situation))
        return replace(situation, flag_checks=flag_checks, membership=membership)

    def _check_flags(self, reader: ClusterReader, placed: HostService, to: Version) -> tuple[RefusedSetting, ...]:
        service, program = placed.service, Path(self.files_for(placed, to)[0].path)
        words = (service.component, service.unit, str(0 if service.direct else service.pid), service.program)
        try:
            return facts.parse_flag_check(reader.ask(placed.host, facts.CHECK_FLAGS, *words, stdin=program))
        except OrchestratorError as err:
            return (RefusedSetting("other", "", "", f"the flag check failed: {str(err).rpartition('`')[2].strip()}"),)

    def unused(self) -> Iterator[Finding]:
        """Report an etcd binary in `--files` whose version is unknown."""
        if self.layout.of(ETCD) and not self.files.versions(ETCD) and self.files.versions(ETCD, ["0.0.0"]):
            text = "--files contains an etcd binary without an etcd version in its path, so it is not used"
            remedy = "pass etcd's release archive in a second --files, or use a directory name such as etcd-v3.6.5"
            yield Finding("EtcdStays", Severity.NOTE, CLUSTER, text, remedy)


def read_etcd(
    reader: ClusterReader,
    found: ClusterServices,
    options: UpgradeOptions,
    files: ReleaseFiles,
    components: Collection[str] = (ETCD,),
) -> EtcdUpgrade:
    """Read the services of these components, and find the versions that etcd goes through."""
    if not found.of(ETCD) and not found.of(API_SERVER):
        return EtcdUpgrade(found, ServiceLayout((), frozenset()), EtcdFacts(), files, ())
    layout, members = read_layout(reader, found, options.nodes or (*found.hosts, *found.unreached), components)
    own = [p.service.version for p in layout.of(ETCD) if p.host in layout.selected and p.service.installed]
    oldest = min(filter(None, own), default=None)
    return EtcdUpgrade(found, layout, members, files, facts.etcd_path(oldest, files.versions(ETCD)) if oldest else ())


# ---- everything is a service ----------------------------------------------------------------------------------------


def prepare(
    app: Connection,
    options: UpgradeOptions,
    survey: HostSurvey,
    found: ClusterServices,
    ready: tuple[Finding, ...],
    say: Callable[[str], None],
) -> PreparedServices:
    """Run the preflight checks and make the plan. Nothing is changed."""
    reader = app.reader
    _check_options(options)
    selected = select_hosts(tuple(dict.fromkeys((*found.hosts, *found.unreached))), options.nodes)
    say("Reading the new binaries" if options.files else "Reading the services")
    etcd = read_etcd(reader, found, options, ReleaseFiles(options.files, say), COMPONENTS)
    layout = replace(with_leaders(reader, etcd.layout), nodes=frozenset(node.name for node in survey.nodes))
    etcd, current = replace(etcd, layout=layout), _current_version(layout)
    path = _upgrade_path(layout, current, options, etcd.files) if options.files else ()
    plan = upgrade(etcd.method(PlanBuilder(plan=options.name), options), path)
    others = [name for name, host in found.hosts.items() if not host.node]
    clocks = {o.item: o.value for o in attempt_all(others, partial(read_clock, app)) if o.value is not None}
    usual = replace(
        read_situation(
            app, replace(survey, clocks={**survey.clocks, **clocks}), plan, layout.control_planes, current, path
        ),
        upgrading=tuple(name for name in selected if name in layout.nodes),
        etcd=etcd.members,
        readiness=ready,
        at_once=options.strategy == "all-at-once",
    )
    own = replace(
        etcd.situation(reader, plan, say),
        nodes=survey.nodes,
        api_problems=usual.api_problems,
        ca_hash=app.session.ca_sha256,
    )
    findings = [*(f for check in _USUAL for f in check(usual)), *(f for check in checks.CHECKS for f in check(own))]
    findings += [f for check in (cluster.etcd, settings.starts) for f in check(usual) if f.check in _ALSO]
    if not options.files:
        text = "the components are not installed from packages, so the upgrade needs the new binaries"
        findings.append(Finding("NoFiles", Severity.FORBIDDEN, CLUSTER, text, f"pass --files with {FORMS}"))
    older = [p for p in layout.services if p.component != ETCD and p.host not in layout.selected and p.behind(current)]
    behind = () if path else tuple({p.host: f"{p.host} ({p.service.version})" for p in older}.values())
    sorted_findings = worst_first([*findings, *etcd.unused()])
    return PreparedServices(current, path, etcd.path, plan, sorted_findings, layout.services, behind)


def _check_options(options: UpgradeOptions) -> None:
    os_upgrade = suggest.orchestrator("os-upgrade --all")
    for given, flag, remedy in (
        (options.strategy == "replace", "--strategy replace", "use --strategy rolling: new machines need kubeadm"),
        (options.hosts, "--os-packages and --reboot", f"remove them, and run afterwards: {os_upgrade}"),
        (options.patches, "--patches", "edit the units instead"),
    ):
        if given:
            raise BadUsage(f"{flag} cannot be used when the components are systemd services", remedy=remedy)


def _current_version(layout: ServiceLayout) -> Version:
    versions = {placed.host: placed.service.version for placed in layout.of(API_SERVER)}
    unknown = [name for name, version in versions.items() if version is None]
    if unknown or not versions:
        raise Refused(
            f"cannot determine the API server's version on {', '.join(unknown) or 'any host'}",
            remedy="check that its service runs the kube-apiserver binary; one in a container cannot be upgraded",
        )
    return min(filter(None, versions.values()))


def _upgrade_path(layout: ServiceLayout, current: Version, options: UpgradeOptions, files: ReleaseFiles) -> UpgradePath:
    """Return the versions to go through. Without `--to`, go to the next minor version, or else the newest patch."""
    wanted = parse_target(options.to, current)
    lines = [f"{current.major}.{number}" for number in range(current.minor, wanted.minor + 1)]
    asked = [*lines, options.to] if options.to else lines
    offered = {current, *files.versions(API_SERVER, asked), *files.versions(KUBELET, asked)}
    there = wanted.line in {version.line for version in offered} or wanted.line < current.line
    try:
        to = (
            wanted if wanted.line < current.line else target(options.to or minor(wanted if there else current), offered)
        )
    except Refused as err:
        others = ", ".join(map(str, sorted(offered - {current})))
        remedy = f"it contains {others}" if others else "if no path contains the version, give it in full: --to 1.37.2"
        raise Refused(f"{files.shown} does not contain Kubernetes {options.to}", remedy=remedy) from err

    def oldest(*components: str) -> Version:
        versions = (p.service.version for p in layout.of(*components) if p.host in layout.selected)
        return min(filter(None, (current, *versions)))

    path = upgrade_path(current, to, offered, workers=options.workers, kubelet=oldest(*OF_NODES, *MANAGERS))
    # After an upgrade that stopped halfway, managers would be two minor versions behind the next API server.
    if path and oldest(*MANAGERS).line < current.line < path[0].to.line:
        path = (Stage(current, workers=True), *path)
    return path if any(layout.behind(to, API_SERVER, *MANAGERS, *OF_NODES)) else ()
