"""Prepare an upgrade of systemd services: detect them, check their flags with the new binaries, and build the plan.

`prepare` handles a cluster whose components are all services. A kubeadm cluster may have an external etcd that is a
service; its upgrade calls `read_services`, and adds the steps and findings of the result to its own.

An `instance` is one service on one host. To switch it is to replace its binary and restart it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from orchestrator.cluster.facts.services import API_SERVER, COMPONENTS, ETCD, ClusterServices
from orchestrator.cluster.topology import Topology
from orchestrator.commands.upgrade.plan import upgrade
from orchestrator.commands.upgrade.read_membership import survey_membership
from orchestrator.commands.upgrade.services import checks, facts
from orchestrator.commands.upgrade.services.binaries import read_binaries
from orchestrator.commands.upgrade.services.checks import ServiceSituation
from orchestrator.commands.upgrade.services.facts import HostService, RefusalKind, RefusedSetting
from orchestrator.commands.upgrade.services.plan import MANAGERS, ServiceLayout, ServicesMethod
from orchestrator.commands.upgrade.services.preflight import check_options, run_checks
from orchestrator.commands.upgrade.services.versions import (
    choose_path,
    older_unselected_hosts,
    oldest_api_server_version,
)
from orchestrator.commands.upgrade.situation import HostSurvey, read_clock, read_situation, select_hosts
from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.engine.plan import Plan, PlanBuilder
from orchestrator.errors import FactUnreadable, HostError, OrchestratorError, Refused
from orchestrator.kube.versions import UpgradePath, Version
from orchestrator.maintenance.backups.store.records import RecordedHost
from orchestrator.maintenance.etcd.disk_check import slow_disk_findings
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.quorum import first_responding_member_list
from orchestrator.maintenance.health.gates.leases import MAX_LEADER_LEASE_AGE_S
from orchestrator.maintenance.kubeadm.packages.files.locations import FORMS, ReleaseFiles
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity, worst_first
from orchestrator.transport.locate import network_address

if TYPE_CHECKING:
    from orchestrator.cluster.connection import Connection
    from orchestrator.cluster.protocols import ClusterReader
    from orchestrator.commands.upgrade.options import UpgradeOptions
    from orchestrator.commands.upgrade.preflight.facts import Situation
    from orchestrator.maintenance.kubeadm.packages.files.facts import BinaryFile

#: If a Lease has not been renewed for this long, its component no longer uses leader election.
_ABANDONED_LEASE_S = 6 * MAX_LEADER_LEASE_AGE_S
#: Host, component and new version -> the settings that the new binary rejects.
_FlagChecks = dict[tuple[str, str, Version], tuple[RefusedSetting, ...]]


@dataclass(frozen=True, slots=True)
class PreparedServices:
    """The plan of an upgrade of services, with the findings of the preflight checks."""

    current: Version  # the version of the oldest API server
    path: UpgradePath  # the versions that Kubernetes goes through
    etcd_path: tuple[Version, ...]  # the versions that etcd goes through
    plan: Plan
    findings: tuple[Finding, ...]
    services: tuple[HostService, ...]
    behind: tuple[str, ...]  # hosts older than `current` that were not selected, if there is nothing to do


# ---- detection ------------------------------------------------------------------------------------------------------


def discover_services(app: Connection, survey: HostSurvey, *, with_files: bool) -> ClusterServices:
    """Find the components that run as systemd services. `with_files` means that `--files` was given.

    - kubeadm with etcd in static pods, or Cluster API: there are none.
    - kubeadm with an external etcd: only etcd, if a node runs it or `--files` may contain a new version.
    - Any other cluster: all components.
    """
    reachable = survey.hosts.values()
    uses_cluster_api = any(host.capi_machines for host in reachable)
    if uses_cluster_api or not reachable:
        return ClusterServices()
    has_static_api_server = any(API_SERVER in host.manifests for host in reachable)
    if has_static_api_server:  # a kubeadm cluster, where only etcd can be a service
        return _discover_external_etcd(app, survey, with_files=with_files)

    has_api_server_service = any(API_SERVER in host.services for host in reachable)
    control_plane_unreachable = any(node.control_plane and node.name in survey.unreachable for node in survey.nodes)
    probably_kubeadm = control_plane_unreachable and not has_api_server_service
    if probably_kubeadm:  # a search for services would only connect to the unreachable node again
        return ClusterServices()
    return Topology(app, survey.nodes).services()


def _discover_external_etcd(app: Connection, survey: HostSurvey, *, with_files: bool) -> ClusterServices:
    reachable = survey.hosts.values()
    if any(ETCD in host.manifests for host in reachable):
        return ClusterServices()
    node_runs_etcd_service = any(ETCD in host.services for host in reachable)
    if not with_files and not node_runs_etcd_service:
        return ClusterServices()
    discovered = Topology(app, survey.nodes).services(include_workers=False)
    # In a kubeadm cluster, an API server that runs as a service belongs to some application.
    etcd_only = {}
    for name, host in discovered.hosts.items():
        etcd = host.of(ETCD)
        etcd_only[name] = replace(host, services=(etcd,) if etcd else ())
    return replace(discovered, hosts=etcd_only)


def check_reached(discovered: ClusterServices) -> None:
    """Raise if no API server was found, and a host that should have one is unreachable."""
    if discovered.unreached and not discovered.hosts_of(API_SERVER):
        name, (why, remedy) = next(iter(discovered.unreached.items()))
        raise Refused(f"no node runs an API server, and {name} is unreachable: {why}", remedy=remedy)


def read_layout(
    reader: ClusterReader,
    discovered: ClusterServices,
    selected: Collection[str],
    components: Collection[str] = COMPONENTS,
) -> tuple[ServiceLayout, EtcdFacts]:
    """Read the binaries of the services, and the etcd members."""
    instances = read_binaries(reader, discovered, components)
    try:
        responding_host, etcd = first_responding_member_list(reader, discovered.hosts_of(ETCD))
    except (FactUnreadable, HostError):  # a check reports that
        responding_host = ""
        etcd = EtcdFacts()

    def upgrade_order(instance: HostService) -> tuple[int, bool]:
        is_etcd_leader = instance.component == ETCD and facts.leads(etcd, instance.service)
        return COMPONENTS.index(instance.component), is_etcd_leader

    etcd_hosts = discovered.hosts_of(ETCD)
    servers = discovered.hosts_of(API_SERVER)
    locations = [discovered.nodes_by_host[name] for name in dict.fromkeys((*servers, *etcd_hosts))]
    layout = ServiceLayout(
        tuple(sorted(instances, key=upgrade_order)),
        frozenset(selected),
        nodes=frozenset(name for name, host in discovered.hosts.items() if host.is_node),
        etcd_hosts=etcd_hosts,
        snapshot_host=responding_host,
        api_server_hosts=servers,
        host_addresses=tuple(
            RecordedHost(location.name, network_address(location), location.provider_id) for location in locations
        ),
    )
    return layout, etcd


def with_leaders(reader: ClusterReader, layout: ServiceLayout) -> ServiceLayout:
    """Add which components have a leader: `--leader-elect=false` is common with one control plane node."""
    leases = {component: reader.leader_lease(component) for component in MANAGERS}
    fresh = (name for name, lease in leases.items() if lease and lease.age_s < _ABANDONED_LEASE_S)
    return replace(layout, elected=frozenset(fresh))


# ---- services, also in kubeadm clusters ----------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class ServiceUpgrade:
    """The services of a cluster, and the etcd versions that `--files` provides.

    In a kubeadm cluster, `layout` has only the external etcd. Otherwise it has all components.
    """

    discovered: ClusterServices
    layout: ServiceLayout
    etcd: EtcdFacts
    files: ReleaseFiles
    etcd_path: tuple[Version, ...]  # the versions that etcd goes through

    def files_for(self, instance: HostService, to: Version) -> tuple[BinaryFile, ...]:
        """Return the verified binary of a service, and those of its client tools that `--files` provides."""
        tools = {name: path for name, path in instance.tools.items() if _provides(self.files, name, to)}
        host_paths = {instance.component: instance.service.binary_path, **tools}
        architecture = self.discovered.hosts[instance.host].architecture
        return tuple(
            msgspec.structs.replace(self.files.binary(name, to, architecture), host_path=path)
            for name, path in host_paths.items()
        )

    def add_external_etcd_steps(self, options: UpgradeOptions, kubernetes: UpgradePath, build: PlanBuilder) -> None:
        """Add what comes before kubeadm's work: the upgrade of etcd, and a snapshot."""
        planner = self.make_planner(build, options)
        planner.upgrade_etcd()
        if kubernetes:
            planner.snapshot(kubernetes[0].to)
        planner.tidy_hosts()

    def make_planner(self, build: PlanBuilder, options: UpgradeOptions) -> ServicesMethod:
        """Return the object that adds these services' steps to a plan."""
        return ServicesMethod(build, self.layout, self.etcd_path, options, self.files_for)

    def with_external_etcd_findings(
        self, reader: ClusterReader, plan: Plan, kubeadm_findings: Sequence[Finding], say: Callable[[str], None]
    ) -> tuple[Finding, ...]:
        """Replace the etcd findings of the kubeadm checks with those for an etcd service."""
        responds_or_is_upgraded = bool(self.etcd.members or self.etcd_path)
        if not self.layout.services or not responds_or_is_upgraded:
            return tuple(kubeadm_findings)
        situation = self.read_service_situation(reader, plan, say)
        others = [f for f in kubeadm_findings if f.check not in ("ExternalEtcd", "EtcdHealth", "EtcdAlarm")]
        service_findings = [finding for check in checks.ETCD_CHECKS for finding in check(situation)]
        service_findings += slow_disk_findings(reader, self.layout.etcd_hosts if plan.waves else ())
        return worst_first([*others, *service_findings, *self.unused_binary_notes()])

    def read_service_situation(self, reader: ClusterReader, plan: Plan, say: Callable[[str], None]) -> ServiceSituation:
        """Send each new binary to its host to check the flags, and read etcd's membership data."""
        situation = ServiceSituation(self.discovered, self.layout, plan, self.etcd, self.files.versions(ETCD))
        flag_checks = self._check_all_flags(reader, situation, say)
        membership = survey_membership(reader, checks.hosts_to_check_for_stale_members(situation))
        return replace(situation, flag_checks=flag_checks, membership=membership)

    def _check_all_flags(
        self, reader: ClusterReader, situation: ServiceSituation, say: Callable[[str], None]
    ) -> _FlagChecks:
        """Return the rejected settings by host, component and new version. Hosts are checked in parallel."""
        switches: dict[str, list[tuple[HostService, Version]]] = {}
        for instance, to in situation.switches():
            switches.setdefault(instance.host, []).append((instance, to))
        if switches:
            say("Checking the flags with the new binaries")

        def check_host(host: str) -> _FlagChecks:
            return {(host, each.component, to): self._check_flags(reader, each, to) for each, to in switches[host]}

        flag_checks: _FlagChecks = {}
        for host_checks in run_all(switches, check_host).values():
            flag_checks.update(host_checks)
        return flag_checks

    def _check_flags(self, reader: ClusterReader, instance: HostService, to: Version) -> tuple[RefusedSetting, ...]:
        service = instance.service
        binary_file, *_tools = self.files_for(instance, to)
        binary = Path(binary_file.path)
        # If a script starts the binary, only the process has the flags. 0 tells the query to read them from the unit.
        flags_pid = 0 if service.direct else service.pid
        args = (service.component, service.unit, str(flags_pid), service.binary_path)
        try:
            return facts.parse_flag_check(reader.ask(instance.host, facts.CHECK_FLAGS, *args, stdin=binary))
        except OrchestratorError as err:
            # The message may begin with a command in backticks, which means nothing to the user.
            cause = str(err).rpartition("`")[2].strip()
            return (RefusedSetting(RefusalKind.OTHER, name="", file="", message=f"the flag check failed: {cause}"),)

    def unused_binary_notes(self) -> Iterator[Finding]:
        """Report an etcd binary in `--files` whose version is unknown."""
        if self.layout.of(ETCD) and _has_only_unversioned(self.files, ETCD):
            text = "--files contains an etcd binary without an etcd version in its path, so it is not used"
            remedy = "pass etcd's release archive in a second --files, or use a directory name such as etcd-v3.6.5"
            yield Finding("EtcdStays", Severity.NOTE, CLUSTER, text, remedy)


def _provides(files: ReleaseFiles, binary: str, version: Version) -> bool:
    # Mirrors cannot be listed, so `versions` has to be told what to look for.
    available = files.versions(binary, wanted=[str(version)])
    return version in available


def _has_only_unversioned(files: ReleaseFiles, binary: str) -> bool:
    """Return whether `--files` has the binary, but no path shows its version."""
    if files.versions(binary):
        return False
    # Only a binary of unknown version matches a version that was never released.
    return bool(files.versions(binary, wanted=["0.0.0"]))


def read_services(
    reader: ClusterReader,
    discovered: ClusterServices,
    options: UpgradeOptions,
    files: ReleaseFiles,
    components: Collection[str] = (ETCD,),
) -> ServiceUpgrade:
    """Read the services of these components, and find the versions that etcd goes through."""
    if not discovered.units_by_host(ETCD) and not discovered.units_by_host(API_SERVER):
        return ServiceUpgrade(
            discovered, ServiceLayout(services=(), selected=frozenset()), EtcdFacts(), files, etcd_path=()
        )
    selected = options.nodes or (*discovered.hosts, *discovered.unreached)
    layout, etcd = read_layout(reader, discovered, selected, components)
    # Without `installed_version`, the binary is not etcd's and cannot be replaced. `version` prefers what is running.
    versions = [
        each.service.version
        for each in layout.of(ETCD)
        if each.host in layout.selected and each.service.installed_version
    ]
    oldest = min(filter(None, versions), default=None)
    etcd_path = facts.etcd_path(oldest, files.versions(ETCD)) if oldest else ()
    return ServiceUpgrade(discovered, layout, etcd, files, etcd_path)


# ---- everything is a service ----------------------------------------------------------------------------------------


def prepare(
    app: Connection,
    options: UpgradeOptions,
    survey: HostSurvey,
    discovered: ClusterServices,
    host_findings: tuple[Finding, ...],
    say: Callable[[str], None],
) -> PreparedServices:
    """Run the preflight checks and make the plan. Nothing is changed."""
    check_options(options)
    selected = select_hosts(tuple(dict.fromkeys((*discovered.hosts, *discovered.unreached))), options.nodes)
    say("Reading the new binaries" if options.files else "Reading the services")
    service_upgrade = _read_all_services(app.reader, options, survey, discovered, say)
    layout = service_upgrade.layout
    current = oldest_api_server_version(layout)
    path = choose_path(layout, current, options, service_upgrade.files) if options.files else ()
    plan = upgrade(service_upgrade.make_planner(PlanBuilder(plan=options.name), options), path)

    survey_with_all_clocks = replace(survey, clocks={**survey.clocks, **_read_non_node_clocks(app, discovered)})
    situation = replace(
        read_situation(app, survey_with_all_clocks, plan, layout.control_planes, current, path),
        upgrading=tuple(name for name in selected if name in layout.nodes),
        etcd=service_upgrade.etcd,
        host_findings=(*host_findings, *slow_disk_findings(app.reader, layout.etcd_hosts if plan.waves else ())),
        at_once=options.strategy == "all-at-once",
    )
    return PreparedServices(
        current=current,
        path=path,
        etcd_path=service_upgrade.etcd_path,
        plan=plan,
        findings=_run_preflight(app, options, service_upgrade, plan, situation, say),
        services=layout.services,
        behind=() if path else older_unselected_hosts(layout, current),
    )


def _read_all_services(
    reader: ClusterReader,
    options: UpgradeOptions,
    survey: HostSurvey,
    discovered: ClusterServices,
    say: Callable[[str], None],
) -> ServiceUpgrade:
    services = read_services(reader, discovered, options, ReleaseFiles(options.files, say), COMPONENTS)
    # `read_layout` only knows the reachable nodes, but the checks must also tell which unreachable hosts are nodes.
    all_nodes = frozenset(node.name for node in survey.nodes)
    layout = replace(with_leaders(reader, services.layout), nodes=all_nodes)
    return replace(services, layout=layout)


def _run_preflight(
    app: Connection,
    options: UpgradeOptions,
    service_upgrade: ServiceUpgrade,
    plan: Plan,
    situation: Situation,
    say: Callable[[str], None],
) -> tuple[Finding, ...]:
    service_situation = replace(
        service_upgrade.read_service_situation(app.reader, plan, say),
        nodes=situation.nodes,
        api_problems=situation.api_problems,
        ca_hash=app.session.ca_sha256,
    )
    findings = list(run_checks(situation, service_situation))
    if not options.files:
        text = "the components are not installed from packages, so the upgrade needs the new binaries"
        findings.append(Finding("NoFiles", Severity.FORBIDDEN, CLUSTER, text, f"pass --files with {FORMS}"))
    return worst_first([*findings, *service_upgrade.unused_binary_notes()])


def _read_non_node_clocks(app: Connection, discovered: ClusterServices) -> dict[str, float]:
    non_nodes = [name for name, host in discovered.hosts.items() if not host.is_node]
    outcomes = attempt_all(non_nodes, partial(read_clock, app))
    return {outcome.item: outcome.value for outcome in outcomes if outcome.value is not None}
